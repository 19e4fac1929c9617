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
	CommitTimeout      time.Duration // an idle follower learns of a commit within one to two times this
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

	// snapshotEntries and snapshotBytes are the defaults of SnapshotPolicy. They are low because the state
	// is small: 2 MiB is a quarter of what 1024 maximum-size entries take. The entry count is checked every
	// snapshotInterval, and the byte count at every write. Any change is compacted within snapshotPeriod.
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
	// announceWarnAfter is the number of rejections after which a warning is logged. The first few can be caused by a
	// view that is out of date.
	announceWarnAfter = 5
	// settleBound is how long a membership change waits for every voter to store it.
	settleBound = 2 * time.Second
	settlePoll  = 5 * time.Millisecond
	// drainBound is how long Close waits for proposals in flight.
	drainBound = 2 * time.Second
	// closeBound is how long Close waits, after drainBound, for the library to stop, for any remaining calls and for
	// the store's last writes. A hung disk could block these forever.
	closeBound = 10 * time.Second
)

// validate rejects timers with which no leader could stay elected. The library accepts a lease far below the heartbeat
// interval, which makes every leader step down immediately.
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
		// Heartbeats are sent every HeartbeatTimeout/10 at best. With a shorter lease, two lost heartbeats would depose
		// the leader.
		return ErrTimers.Because("leader lease timeout %s is below a quarter of heartbeat timeout %s", t.LeaderLeaseTimeout, t.HeartbeatTimeout)
	}
	return nil
}

// adaptable converts the configured timers into the type that package adaptive lengthens when disks are slow or daemons pause.
func (t Timers) adaptable() adaptive.Timers {
	return adaptive.Timers{Heartbeat: t.HeartbeatTimeout, Election: t.ElectionTimeout, Lease: t.LeaderLeaseTimeout, Confirmation: cluster.ConfirmationBound}
}

func (t Timers) String() string {
	return fmt.Sprintf("heartbeat %s, election %s, lease %s, commit %s", t.HeartbeatTimeout, t.ElectionTimeout, t.LeaderLeaseTimeout, t.CommitTimeout)
}
