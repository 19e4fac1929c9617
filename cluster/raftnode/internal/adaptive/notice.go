// This file makes the followers lengthen their timers before the leader does.

package adaptive

import "time"

// noticeTime is how long the followers need to learn that they must lengthen their timers. It covers two intervals of their pings.
const noticeTime = 500 * time.Millisecond

// Notice delays the lengthening of a leader's timers until the followers have learned of it. Otherwise a leader that is
// cut off in between would keep its roles running while the others elect a successor. The zero value is ready to use.
type Notice struct{ since time.Time }

// Lapses returns the number of brief losses of quorum on which this node bases its timers. The parameter "confirmed" is the time of its last contact with a
// majority.
func (n *Notice) Lapses(fleet int, leads bool, now, confirmed time.Time) int {
	if fleet < troubleLimit {
		n.since = time.Time{}
		return fleet
	}
	if n.since.IsZero() {
		n.since = now
	}
	if leads && confirmed.Sub(n.since) < noticeTime {
		return troubleLimit - 1
	}
	return fleet
}
