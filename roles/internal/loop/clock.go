// This file notices that the database's clock has been set back.

package loop

import "time"

// Clock tracks the database's time across the iterations of a loop, to notice when it goes backwards. After the clock has been set back, stored times lie in
// the future, and the work that waits for them must be planned again. The zero value is ready.
type Clock struct{ since, last time.Time }

// Observe records the current time, and reports whether the clock may have jumped backwards. If so, the caller must recheck any
// timestamps that it has stored. The first call always returns true, because the clock may have jumped before the loop started.
func (c *Clock) Observe(now time.Time) (restarted bool) {
	restarted = c.last.IsZero() || now.Before(c.last)
	if restarted {
		c.since = now
	}
	c.last = now
	return restarted
}

// Since returns the time of the first call to Observe, or of the last call that saw the clock go back.
func (c *Clock) Since() time.Time { return c.since }
