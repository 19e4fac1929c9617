// This file tests when the next step is due.

package loop

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLoopAlignsWholeSecondIntervalsToTheClock(t *testing.T) {
	const ms = time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		<-time.After(300 * ms)
		for next, want := range map[time.Duration]time.Duration{0: 0, 100 * ms: 100 * ms, 1500 * ms: 1500 * ms, time.Second: 700 * ms, 15 * time.Second: 14700 * ms} {
			require.Equal(t, want, aligned(next))
		}
	})
}

func TestWakeUpEndsAWaitOnlyAfterTheMinimumPause(t *testing.T) {
	const ms = time.Millisecond
	for woken, want := range map[time.Duration]time.Duration{10 * ms: 100 * ms, 400 * ms: 400 * ms, time.Hour: time.Second} {
		synctest.Test(t, func(t *testing.T) {
			c, begun := Config{Wake: NewWake(), Rest: 100 * ms}, time.Now()
			defer time.AfterFunc(woken, c.Wake.Notify).Stop()
			c.wait(t.Context(), time.NewTimer(time.Hour), time.Second)
			require.Equal(t, want, time.Since(begun))
		})
	}
}

func TestOnlyTheFirstFewWakeUpsInARowSkipTheMinimumPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rest = 100 * time.Millisecond
		c := Config{Wake: NewWake(), Rest: rest, Burst: 2}
		c.burst = c.newBurst()
		for range 2 {
			for _, want := range []time.Duration{0, 0, rest, rest} {
				begun := time.Now()
				c.Wake.Notify()
				c.wait(t.Context(), time.NewTimer(time.Hour), time.Second)
				require.Equal(t, want, time.Since(begun))
			}
			<-time.After(time.Minute)
		}
	})
}
