// This file limits how often an actor or loop may be restarted, and computes the backoff between restarts.

package actors

import (
	"math/rand/v2"
	"time"

	"github.com/forgeyard/forgeyard/transport/backoff"
)

// Budget is how many restarts are allowed within a sliding window.
type Budget struct {
	Restarts int
	Window   time.Duration
}

// failures counts the failures of one actor or loop against a budget. It is not
// safe for concurrent use.
type failures struct {
	budget Budget
	times  []time.Time // the failures within the window, oldest first
}

// add records a failure, and reports whether the budget allows another restart.
func (f *failures) add(now time.Time) bool {
	f.times = append(f.times, now)
	for len(f.times) > 0 && now.Sub(f.times[0]) >= f.budget.Window {
		f.times = f.times[1:]
	}
	return len(f.times) <= f.budget.Restarts
}

func (f *failures) reset() { f.times = nil }

// Backoff describes a delay that doubles from First up to Max.
type Backoff struct {
	First time.Duration
	Max   time.Duration
}

// wait returns the delay before retry n, counting from 0. It adds a jitter of ±20 %, so that things which failed
// together are not retried together.
func (b Backoff) wait(n int) time.Duration {
	return time.Duration(float64(backoff.Delay(n, b.First, b.Max)) * (0.8 + 0.4*rand.Float64()))
}
