// This file aligns timers. Periodic work is due at multiples of its period on the wall clock, so that one wake-up serves all of it.

package tasks

import (
	"sync"
	"time"
)

// Aligned returns the time until the wall clock reaches the next multiple of period. If that is less than 1%
// of period away, it assumes that the caller's timer fired slightly early, and uses the following multiple.
func Aligned(period time.Duration) time.Duration {
	wait := period - time.Duration(time.Now().UnixNano())%period
	if wait < period/100 {
		wait += period
	}
	return wait
}

// ToTick shortens a pause so that it ends when the wall clock reaches a multiple of tick. Unlike [Aligned], it keeps
// the work of one period spread over several ticks.
func ToTick(pause, tick time.Duration) time.Duration {
	return time.Until(time.Now().Add(pause).Truncate(tick))
}

// Ticker is like a time.Ticker, but ticks at multiples of its period on the wall clock. The first tick may come at any time within one period.
type Ticker struct {
	C <-chan struct{}

	mu    sync.Mutex
	timer *time.Timer // nil after Stop
}

// NewTicker starts a Ticker. The period must be positive.
func NewTicker(period time.Duration) *Ticker {
	c := make(chan struct{}, 1)
	t := &Ticker{C: c}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.timer = time.AfterFunc(Aligned(period), func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.timer == nil {
			return
		}
		t.timer.Reset(Aligned(period))
		select {
		case c <- struct{}{}:
		default:
		}
	})
	return t
}

// Stop turns off the ticker.
func (t *Ticker) Stop() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.timer != nil {
		t.timer.Stop()
		t.timer = nil
	}
}
