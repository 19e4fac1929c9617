// The order in which a fleet becomes patient: the followers first, and then the leader.

package adaptive

import "time"

// noticeTime is two intervals of the pings by which followers learn the leader's count of lapses.
const noticeTime = 500 * time.Millisecond

// Notice delays a leader's patience until the followers have heard of it. Otherwise a leader that is cut off in between would
// keep its roles running while the others elect a successor. The zero value is ready.
type Notice struct{ since time.Time }

// Lapses returns the count by which this node sets its timers. confirmed is the time of its last contact with a majority.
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
