// This file tests deadlines, repeated passes, jobs and locks, in virtual time.

package eventloop

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestEventLoopWakesUpForEveryDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, began, passes := New(t.Context()), time.Now(), 0
		require.False(t, l.Due(began.Add(2*time.Minute)))
		l.Settle(func() {
			if passes++; passes == 1 {
				l.WakeAt(began.Add(time.Second))
				l.Again()
				return
			}
			require.True(t, l.Due(began))
			require.False(t, l.Due(began.Add(time.Hour)))
			require.False(t, l.Due(began.Add(time.Minute)))
		})
		for _, want := range []time.Duration{time.Second, time.Minute, 2 * time.Minute, time.Hour} {
			require.True(t, l.Next())
			require.Equal(t, want, time.Since(began))
			l.Settle(func() {})
		}
		l.End()
		require.False(t, l.Next())
		require.False(t, l.Post(func() {}))
	})
}

func TestCancelledJobHoldsItsLockUntilItReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, began := New(t.Context()), time.Now()
		var locks Locks
		slowToEnd := func(ctx context.Context) time.Duration {
			unlock, _ := locks.Lock(t.Context(), "revision")
			defer unlock()
			locked := time.Since(began)
			<-ctx.Done()
			<-time.After(time.Second)
			return locked
		}
		first := Start(l, slowToEnd)
		synctest.Wait()
		second := Start(l, slowToEnd)
		first.Cancel()
		second.Cancel()
		require.Equal(t, 2, l.Jobs())
		for l.Jobs() > 0 {
			l.Next()
		}
		require.True(t, first.Done && second.Done)
		require.Equal(t, time.Second, second.Result)
	})
}
