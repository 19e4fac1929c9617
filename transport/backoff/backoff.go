// Package backoff spaces out retries: a pause that doubles with each failure, and a sleep that a context can cancel.
package backoff

import (
	"context"
	"time"
)

// Delay returns the pause before a retry. It starts at "first", doubles with each earlier failure, and is capped at "limit".
func Delay(failures int, first, limit time.Duration) time.Duration {
	d := first
	for ; failures > 0 && d > 0 && d < limit; failures-- {
		if d > limit/2 {
			return limit
		}
		d *= 2
	}
	return min(d, limit)
}

// Sleep waits for d. It returns the context's error if ctx is done by then.
func Sleep(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
	return ctx.Err()
}

// Pause counts the failures of one retry loop. It is not safe for concurrent use.
type Pause struct {
	First, Limit time.Duration
	failures     int
}

// Next returns the pause after one more failure.
func (p *Pause) Next() time.Duration {
	p.failures++
	return Delay(p.failures-1, p.First, p.Limit)
}

// Sleep counts one more failure, and waits for the pause that Next returns.
func (p *Pause) Sleep(ctx context.Context) error { return Sleep(ctx, p.Next()) }

// Reset forgets the failures, so that the next pause is First again.
func (p *Pause) Reset() { p.failures = 0 }
