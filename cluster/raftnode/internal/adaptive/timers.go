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
	// syncsPerElection is an upper bound on the synced writes of one election, which are six on the candidate and then
	// six on a voter.
	syncsPerElection = 16
	// syncsPerCommit is an upper bound on the number of fsyncs by which a follower can lag behind a
	// commit. It covers writing the committed entry and the next one.
	syncsPerCommit = 6
	// syncStep is the granularity to which a disk's fsync latency is rounded. A latency below it does not lengthen any timeout.
	syncStep = 25 * time.Millisecond

	// troubleLimit is the number of brief losses of quorum, or of failed elections, at which a node lengthens its timers.
	troubleLimit = 3
	// patientTimeout is the minimum heartbeat timeout and leader lease of a node that has lengthened its timers.
	patientTimeout = 2 * time.Second

	// These limit the growth of the timers. Timers that are configured to be longer are not shortened.
	maxElection  = 16 * time.Second
	maxDiskGrace = 4 * time.Second
)

// Timers are the Raft timeouts that are lengthened when disks are slow or processes pause.
type Timers struct {
	Heartbeat time.Duration // how long a follower waits for the leader before it campaigns
	Election  time.Duration // how long a campaign, and each of its votes, may take
	Lease     time.Duration // how long a leader waits for a majority before it steps down
	// Confirmation is how long a node's roles may keep running after a quorum last confirmed that the node's view is current.
	Confirmation time.Duration
}

// Trouble is the evidence that the configured timers are too short.
type Trouble struct {
	Sync            time.Duration // the latency of an fsync on this node
	FailedElections int           // the number of recent terms in which no leader confirmed this node's view
	Lapses          int           // the number of brief losses of quorum in the whole fleet; see History.Lapses
}

// Patient reports whether the node must lengthen its timers, because it has too often lost contact with a leader that was still alive.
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
