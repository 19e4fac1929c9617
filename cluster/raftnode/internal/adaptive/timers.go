// Package adaptive decides how long a node waits before it gives up on an election, a leader or its own roles. A node
// that has lengthened these timers is called patient.
//
// The package is pure. Safety comes from the fence, so these timers affect only the fleet's availability.
package adaptive

import (
	"fmt"
	"time"
)

const (
	// syncsPerElection is an upper bound on the number of sequential fsyncs in one Raft election. The
	// candidate makes six, and then a voter makes six.
	syncsPerElection = 16
	// syncsPerCommit is the maximum number of fsyncs that a Raft follower needs to catch up with a commit.
	// It allows for writing the committed entry and the one after it.
	syncsPerCommit = 6
	// syncStep is the granularity to which a disk's fsync latency is rounded. A latency below it does not lengthen any timeout.
	syncStep = 25 * time.Millisecond

	// troubleLimit is the number of brief losses of quorum, or of failed elections, at which a node lengthens its timers.
	troubleLimit = 3
	// patientTimeout is the minimum heartbeat timeout and leader lease of a node that has lengthened its timers.
	patientTimeout = 2 * time.Second

	// These are the upper limits for timeouts that are lengthened automatically. A timeout that is configured to be longer keeps its value.
	maxElection  = 16 * time.Second
	maxDiskGrace = 4 * time.Second
)

// Timers are the Raft timeouts that are lengthened when disks are slow or processes pause.
type Timers struct {
	Heartbeat time.Duration // how long a follower waits for the leader before it campaigns
	Election  time.Duration // the timeout of an election, and of each vote request
	Lease     time.Duration // how long a leader waits for a majority before it steps down
	// Confirmation limits how long a node keeps running its roles without contact with a quorum. The time
	// counts from when a quorum last confirmed the node's view.
	Confirmation time.Duration
}

// Trouble holds the measurements that show whether the configured Raft timeouts are too short.
type Trouble struct {
	Sync            time.Duration // the latency of an fsync on this node
	FailedElections int           // FailedElections counts the recent Raft terms in which this node saw no working leader.
	Lapses          int           // the number of brief losses of quorum in the whole fleet; see History.Lapses
}

// Patient reports whether the node must lengthen its Raft timeouts. It must if too many elections have
// failed, or if it has too often lost contact with a leader that was still alive.
func (t Trouble) Patient() bool { return max(t.Lapses, t.FailedElections) >= troubleLimit }

// Adapt returns a node's timers, lengthened according to the measurements in Trouble.
// If those show no problem, it returns the configured timers.
func Adapt(configured Timers, trouble Trouble) Timers {
	t := configured
	if trouble.Patient() {
		t.Heartbeat = max(t.Heartbeat, patientTimeout)
		t.Lease = max(t.Lease, patientTimeout)
	}
	sync := trouble.Sync.Truncate(syncStep)
	election := t.Election
	for range trouble.FailedElections {
		election = min(2*election, maxElection)
	}
	t.Election = max(t.Election, t.Heartbeat, election, min(syncsPerElection*sync, maxElection))
	t.Confirmation = max(t.Confirmation, t.Lease) + min(syncsPerCommit*sync, maxDiskGrace)
	return t
}

// Describe explains to an operator why a node has lengthened its timers. It returns "" if the node has not.
func Describe(trouble Trouble, timers Timers) string {
	if !trouble.Patient() {
		return ""
	}
	cause := fmt.Sprintf("%d elections have failed", trouble.FailedElections)
	if trouble.Lapses >= trouble.FailedElections {
		cause = fmt.Sprintf("daemons that own roles have briefly lost contact with the quorum %d times in %.0f minutes", trouble.Lapses, LapseMemory.Minutes())
	}
	return fmt.Sprintf("%s, so a leader may now be silent for %s", cause, timers.Lease)
}
