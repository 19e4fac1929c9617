// This file tracks the round-robin order of the queues, which is derived only from the most recent leases.

package scheduler

// turnsKept is how many recent leases determine the order in which queues are served. A queue that
// received none of those leases is treated as never served.
const turnsKept = 4096

// turns records, for each queue, the sequence number of the last lease that it got. It depends only on
// the last turnsKept leases in creation order, so a new leader can rebuild it exactly.
type turns struct {
	made   uint64 // the number of leases so far
	lastOf map[string]uint64
}

func newTurns() turns { return turns{lastOf: map[string]uint64{}} }

// last returns the sequence number of the queue's latest lease, or 0 if that is not among the last turnsKept.
func (t turns) last(queue string) uint64 {
	n, ok := t.lastOf[queue]
	if !ok || t.made-n >= turnsKept {
		return 0
	}
	return n
}

// served records that a job of the queue was leased.
func (t *turns) served(queue string) {
	t.made++
	t.lastOf[queue] = t.made
	if len(t.lastOf) > 2*turnsKept {
		for q := range t.lastOf {
			if t.last(q) == 0 {
				delete(t.lastOf, q)
			}
		}
	}
}
