// Detecting a stuck leadership transfer, after which the library refuses every proposal (hashicorp/raft#696).
//
// If the leader steps down during a transfer, the library's transfer goroutine can block in two places. It can wait
// for the reply to TimeoutNow, which our transport times out. Or it can send to a replication goroutine that has
// exited, which blocks for ever. The "transfer in progress" flag then stays set in later terms too, and only a restart
// clears it.

package raftnode

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

// noteHandover starts the handover timer when a proposal is refused because of a transfer, and stops it on any other
// result.
func (n *Node) noteHandover(err error) {
	if errors.Is(err, raft.ErrLeadershipTransferInProgress) {
		n.handover.keepOn(n.cfg.Now())
		return
	}
	n.handover.stop()
}

// handoverLimit is far longer than a healthy transfer, which takes at most one election timeout for the target to
// catch up and one for its election.
func (n *Node) handoverLimit() time.Duration {
	return max(10*n.cfg.Timers.ElectionTimeout, 4*time.Duration(n.handoverTimeout.Load()))
}

// handoverStuck returns how long proposals have been refused. It probes with a barrier at each check, because an idle
// leader would otherwise never learn that the transfer has ended.
func (n *Node) handoverStuck(s *stall, now time.Time, longest time.Duration) time.Duration {
	d := s.look(now, longest)
	if d > 0 && n.raft.State() != raft.Leader {
		n.handover.stop()
		return 0
	}
	if d > longest {
		n.calls.start(func() { _ = n.barrier() })
	}
	return d
}
