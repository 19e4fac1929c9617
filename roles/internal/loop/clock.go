// This file notices that the database's clock has been set back.

package loop

import "time"

// Clock tracks the database's time across the iterations of a loop, to notice when it goes backwards. After the clock has been set back, stored times lie in
// the future, and the work that waits for them must be planned again. The zero value is ready.
type Clock struct{ since, last time.Time }

// Observe records the current time, and reports whether the caller must recheck its stored times. That is needed whenever
// the clock has gone back. It is also needed on the first call, because the clock may have gone back before the loop began.
func (c *Clock) Observe(now time.Time) (restarted bool) {
	restarted = c.last.IsZero() || now.Before(c.last)
	if restarted {
		c.since = now
	}
	c.last = now
	return restarted
}

// Since returns the last reading for which Observe reported true.
func (c *Clock) Since() time.Time { return c.since }
