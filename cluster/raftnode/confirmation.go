// This file tracks the latest time at which this node can prove that its view was current.

package raftnode

import (
	"sync"
	"sync/atomic"
	"time"
)

// confirmation holds the latest time at which this node's view was provably current. It only increases, because a proof
// about the past stays true.
//
// A proof for time T has two parts. First, a message sent at T was answered: by a majority of voters if this node
// leads, and otherwise by a confirmed leader. Second, this node has applied everything that was committed at T. An
// answer is queued here until its second part holds.
type confirmation struct {
	newest atomic.Pointer[time.Time]

	mu      sync.Mutex
	waiting []answer // the queued answers in order of arrival; at most pingsInFlight, and at most one for each log index
	applied uint64   // the highest index that was passed to appliedTo
}

type answer struct {
	at    time.Time
	index uint64
}

// at returns the latest time at which the view is known to have been current, or the zero time if there is none. It
// takes no lock, because guards call it on every use.
func (c *confirmation) at() time.Time {
	if t := c.newest.Load(); t != nil {
		return *t
	}
	return time.Time{}
}

// raise records that the view was current at time t, unless a later time is already recorded.
func (c *confirmation) raise(t time.Time) {
	for {
		old := c.newest.Load()
		if old != nil && !t.After(*old) || t.IsZero() {
			return
		}
		if c.newest.CompareAndSwap(old, &t) {
			return
		}
	}
}

// answered records a reply from the leader. The parameter "applied" is this node's applied log index, as the caller last read
// it. The reply is queued until that index reaches a.index, and then confirms the node's view. If the queue is full, the
// reply replaces the newest entry. Replacing the oldest could, under steady load, drop every reply before it took effect.
func (c *confirmation) answered(a answer, applied uint64) {
	if a.index <= applied || a.at.IsZero() {
		c.raise(a.at)
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if a.index <= c.applied {
		c.raise(a.at) // This node has caught up with the reply's log index in the meantime, so the reply confirms the view immediately.
		return
	}
	for i, w := range c.waiting {
		if w.index == a.index || i == pingsInFlight-1 {
			if a.at.After(w.at) {
				c.waiting[i] = a
			}
			return
		}
	}
	c.waiting = append(c.waiting, a)
}

// appliedTo records that the Raft log has been applied up to `index`. Confirmations from the leader
// that were waiting for those entries now take effect, and mark this node's view as current.
func (c *confirmation) appliedTo(index uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.applied = max(c.applied, index)
	rest := c.waiting[:0]
	for _, a := range c.waiting {
		if a.index <= index {
			c.raise(a.at)
		} else {
			rest = append(rest, a)
		}
	}
	c.waiting = rest
}
