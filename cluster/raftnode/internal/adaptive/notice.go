// This file makes the followers lengthen their timers before the leader does.

package adaptive

import "time"

// noticeTime is how long the followers need to learn that they must lengthen their timers. It covers two intervals of their pings.
const noticeTime = 500 * time.Millisecond

// Notice keeps a leader from lengthening its timeouts until the followers know about the change. Otherwise a partitioned leader
// could still be running its roles while the followers, with shorter timeouts, elect a successor. The zero value is ready to use.
type Notice struct{ since time.Time }

// Lapses returns the count of brief quorum losses that this node should use to set its timers.
// `confirmed` is the time of its last contact with a majority.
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
