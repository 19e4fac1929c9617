// This file tests that a worker backs off after a panic as after an error, and that neither delays another key.

package loop

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestFailingPoolWorkersAreRetriedWithBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, starts := newPool[string](t.Context(), NewWake()), map[string]int{}
		defer p.Close()
		work := map[string]Work{
			"panics":   func(_, _ context.Context) error { panic("always") },
			"fails":    func(_, _ context.Context) error { return errors.New("always") },
			"succeeds": func(_, _ context.Context) error { return nil },
		}
		steps := func(n int) {
			clear(starts)
			for range n {
				p.reap()
				for key, w := range work {
					if p.Start(t.Context(), key, w) {
						starts[key]++
					}
				}
				<-time.After(time.Second)
			}
		}
		steps(120)
		require.Equal(t, 120, starts["succeeds"])
		require.Equal(t, starts["fails"], starts["panics"])
		require.InDelta(t, 10, starts["panics"], 2)

		t.Log("one success ends the backoff")
		work["panics"] = work["succeeds"]
		steps(32)
		work["panics"] = work["fails"]
		steps(5)
		require.Equal(t, 3, starts["panics"])

		t.Log("keys whose work has gone away are forgotten")
		clear(work)
		steps(int((maxBackoff+forgetAfter)/time.Second) + 2)
		require.Empty(t, p.workers)
	})
}

func TestInterruptedWorkDoesNotBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wake := NewWake()
		p := newPool[int](t.Context(), wake)
		defer p.Close()
		var transactions error
		require.True(t, p.Start(t.Context(), 1, func(ctx, calls context.Context) error {
			<-calls.Done()
			transactions = ctx.Err()
			return calls.Err()
		}))
		nothing := func(_, _ context.Context) error { return nil }
		require.False(t, p.Start(t.Context(), 1, nothing))
		require.Equal(t, 1, p.Running())
		p.Interrupt(1)
		<-wake.C()
		require.NoError(t, transactions)
		p.reap()
		require.True(t, p.Start(t.Context(), 1, nothing))
	})
}

// A worker's backoff must expire only between iterations of the loop. Otherwise one iteration could skip earlier
// work for a key, and then start later work for the same key. The release coordinator depends on that order.
func TestFailedWorkerIsNotRetriedUntilTheLoopsNextIteration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPool[int](t.Context(), NewWake())
		defer p.Close()
		fail := func(_, _ context.Context) error { return errors.New("always") }
		p.Start(t.Context(), 1, fail)
		synctest.Wait()
		p.reap()
		<-time.After(time.Minute)
		require.False(t, p.Start(t.Context(), 1, fail))
		p.reap()
		require.True(t, p.Start(t.Context(), 1, fail))
	})
}
