// This file tracks the round-robin order of the queues, which is derived only from the most recent leases.

package scheduler

// turnsKept is how many recent leases the scheduler considers when it decides which queue's turn it
// is. A queue that got none of them is treated as if it had never had a turn.
const turnsKept = 4096

// turns holds the state of the round-robin between queues: the sequence number of each queue's latest
// lease. Only the most recent turnsKept leases matter, so a new scheduler can rebuild the state exactly.
type turns struct {
	made   uint64 // the number of leases so far
	lastOf map[string]uint64
}

func newTurns() turns { return turns{lastOf: map[string]uint64{}} }

// last returns the sequence number of the queue's latest lease. It returns 0 if the queue got none of the most recent turnsKept leases.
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
