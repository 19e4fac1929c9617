// This file defines the Raft timers, the snapshot intervals and the other timeouts.

package raftnode

import (
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/adaptive"
)

// Timers holds the Raft timers. The library randomises them: an election starts after one to two ElectionTimeouts, and
// heartbeats are sent about every HeartbeatTimeout/10. A node lengthens them while disks are slow, elections fail or
// daemons pause.
type Timers struct {
	HeartbeatTimeout   time.Duration // how long a follower waits for the leader before it starts an election
	ElectionTimeout    time.Duration // how long one election may take
	LeaderLeaseTimeout time.Duration // how long a leader waits for a majority before it steps down
	CommitTimeout      time.Duration // In an idle cluster, a Raft follower learns of a commit after one to two times CommitTimeout.
}

// DefaultTimers returns the default timers, with which a failover takes at most about 1.5 s. CommitTimeout is 100 ms. It cannot
// be longer, because a follower needs the commit index to confirm its view, and must do so well within ConfirmationBound. An
// idle leader also repeats the index to every follower once per CommitTimeout, but the transport suppresses those repeats.
func DefaultTimers() Timers {
	return Timers{
		HeartbeatTimeout:   500 * time.Millisecond,
		ElectionTimeout:    500 * time.Millisecond,
		LeaderLeaseTimeout: 500 * time.Millisecond,
		CommitTimeout:      100 * time.Millisecond,
	}
}

const (
	minTimer = 20 * time.Millisecond
	maxTimer = 10 * time.Second

	// These are the defaults for taking Raft snapshots (see SnapshotPolicy). The thresholds are low because the state is
	// small. snapshotEntries is checked every snapshotInterval. snapshotBytes is checked at every write, and is a quarter
	// of the size of 1024 maximum-size entries. Below both thresholds, a change is still compacted within snapshotPeriod.
	snapshotEntries  = 1024
	snapshotBytes    = 2 << 20
	snapshotInterval = 2 * time.Second
	snapshotPeriod   = 2 * time.Minute
	// trailingLogs is the default of SnapshotPolicy.Trailing.
	trailingLogs = 1024

	// defaultStallLimit is how long one log write or one apply may take before the node stops leading.
	defaultStallLimit = 10 * time.Second
	// markInterval is how often the applied index is written to the high-water mark file.
	markInterval = time.Second

	// idlePing is the ping interval of a node that owns no role. It is short enough to keep the node's view confirmed
	// within ConfirmationBound.
	idlePing = cluster.ConfirmationBound / 2
	// pingsInFlight limits unanswered pings, so that they do not pile up on a dead link.
	pingsInFlight = 8
	// announceBackoffMin and announceBackoffMax limit the pause between attempts to register this process with the cluster after a start.
	announceBackoffMin = 100 * time.Millisecond
	announceBackoffMax = 2 * time.Second
	// announceRefusedMax is the maximum backoff after the state machine rejects this process's registration. Each retry costs a Raft log entry.
	announceRefusedMax = time.Minute
	// announceWarnAfter is how often this process's registration may be rejected before a warning is
	// logged. The first few rejections can be caused by an outdated view.
	announceWarnAfter = 5
	// settleBound is how long a membership change waits for every voter to store it.
	settleBound = 2 * time.Second
	settlePoll  = 5 * time.Millisecond
	// drainBound is how long Close waits for proposals in flight.
	drainBound = 2 * time.Second
	// closeBound limits the second phase of Close, which follows the drainBound phase. In it, Close waits for the Raft
	// library to stop, and for remaining calls and disk writes to finish. With a hung disk they might never finish.
	closeBound = 10 * time.Second
)

// validate rejects Raft timeouts with which no leader could stay elected. The Raft library's own validation is not enough.
// It accepts a leader lease far shorter than the heartbeat interval, which makes every leader step down immediately.
func (t Timers) validate() error {
	for _, x := range []struct {
		name  string
		value time.Duration
	}{
		{"heartbeat timeout", t.HeartbeatTimeout}, {"election timeout", t.ElectionTimeout}, {"leader lease timeout", t.LeaderLeaseTimeout},
	} {
		if x.value < minTimer || x.value > maxTimer {
			return ErrTimers.Because("%s is %s, but must be between %s and %s", x.name, x.value, minTimer, maxTimer)
		}
	}
	switch {
	case t.CommitTimeout < time.Millisecond || t.CommitTimeout > t.HeartbeatTimeout:
		return ErrTimers.Because("commit timeout %s must be between 1ms and the heartbeat timeout %s", t.CommitTimeout, t.HeartbeatTimeout)
	case t.ElectionTimeout < t.HeartbeatTimeout:
		return ErrTimers.Because("election timeout %s is below heartbeat timeout %s", t.ElectionTimeout, t.HeartbeatTimeout)
	case t.LeaderLeaseTimeout > t.HeartbeatTimeout:
		return ErrTimers.Because("leader lease timeout %s is above heartbeat timeout %s", t.LeaderLeaseTimeout, t.HeartbeatTimeout)
	case t.LeaderLeaseTimeout < t.HeartbeatTimeout/4:
		// Heartbeats are at least HeartbeatTimeout/10 apart. If the lease were below a quarter of
		// HeartbeatTimeout, two lost heartbeats would make the leader step down.
		return ErrTimers.Because("leader lease timeout %s is below a quarter of heartbeat timeout %s", t.LeaderLeaseTimeout, t.HeartbeatTimeout)
	}
	return nil
}

// adaptable converts the configured Raft timeouts to adaptive.Timers. Package adaptive lengthens them when disks are slow or daemons pause.
func (t Timers) adaptable() adaptive.Timers {
	return adaptive.Timers{Heartbeat: t.HeartbeatTimeout, Election: t.ElectionTimeout, Lease: t.LeaderLeaseTimeout, Confirmation: cluster.ConfirmationBound}
}

func (t Timers) String() string {
	return fmt.Sprintf("heartbeat %s, election %s, lease %s, commit %s", t.HeartbeatTimeout, t.ElectionTimeout, t.LeaderLeaseTimeout, t.CommitTimeout)
}
