// This file remembers the Raft leader with which this daemon has just lost contact. An agent whose own
// daemon is silent can then ask whether that daemon has failed.

package runner

import (
	"context"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// lostFor is how long a daemon keeps telling agents that it has lost contact with a former leader.
// After that time, the agents' connections to that leader have timed out anyway.
const lostFor = 5 * time.Second

// leaders tracks the current and the previous Raft leader.
type leaders struct {
	backend cluster.Backend

	mu           sync.Mutex
	last, former fsm.NodeID
	replaced     time.Time
	leaderless   time.Time // when the last known leader was lost; zero while one is known
}

// follow notes every change of the leader until ctx is done.
func (l *leaders) follow(ctx context.Context) {
	changes, stop := l.backend.Changes()
	defer stop()
	for {
		l.refresh()
		select {
		case <-changes:
		case <-ctx.Done():
			return
		}
	}
}

// refresh reads the current Raft leader from the view. If the cluster has recently lost a leader, refresh returns that node.
func (l *leaders) refresh() (lost fsm.NodeID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.observe(l.backend.View().KnownLeader, time.Now())
}

// observe records which node leads at the given time, where a zero id means no leader. If a leader was lost recently, observe returns its id.
func (l *leaders) observe(leader fsm.NodeID, now time.Time) (lost fsm.NodeID) {
	if leader.IsZero() {
		if l.leaderless.IsZero() {
			l.leaderless = now
		}
		// Report the lost leader only briefly. A daemon that stays without a leader is probably partitioned
		// itself, and must not draw agents away from a healthy daemon.
		if now.Sub(l.leaderless) < lostFor {
			return l.last
		}
		return lost
	}
	l.leaderless = time.Time{}
	if leader != l.last {
		l.last, l.former, l.replaced = leader, l.last, now
	}
	if now.Sub(l.replaced) < lostFor {
		return l.former
	}
	return lost
}

// lost reports whether node was the Raft leader, and this daemon has just lost contact with it.
func (l *leaders) lost(node string) bool {
	lost := l.refresh()
	return !lost.IsZero() && lost.String() == node
}
