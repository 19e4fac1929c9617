// This file makes the followers lengthen their timers before the leader does.

package adaptive

import "time"

// noticeTime is how long the leader allows for its Raft followers to learn that the cluster has become
// patient. It equals two of their ping intervals.
const noticeTime = 500 * time.Millisecond

// Notice delays lengthening the Raft leader's timeouts until the followers have learned that they must lengthen theirs. If only the leader had
// long timeouts, it could keep running its roles during a partition while the followers elect a new leader. The zero value is ready to use.
type Notice struct{ since time.Time }

// Lapses returns the number of brief quorum losses on which this node should base its Raft timeouts. That
// is normally `fleet`, the fleet-wide count. But once the count reaches troubleLimit, a leader stays just
// below the limit for at least noticeTime. `confirmed` is when the node last reached a majority.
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
