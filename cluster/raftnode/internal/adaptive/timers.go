// Package adaptive decides how long a node waits before it gives up on an election, a leader or its own roles. It is
// pure. Safety comes from the fence, so these timers decide only how available the fleet is.
package adaptive

import (
	"fmt"
	"time"
)

const (
	// syncsPerElection exceeds the synced writes of one election: six on the candidate, and then six on a voter.
	syncsPerElection = 16
	// syncsPerCommit exceeds the synced writes by which a follower can lag behind a commit: the entry and the next one.
	syncsPerCommit = 6
	// syncStep is the precision of a disk's latency. Faster disks change no timer.
	syncStep = 25 * time.Millisecond

	// troubleLimit is the number of lapses, or of failed elections, from which a node is patient.
	troubleLimit = 3
	// patientTimeout is the least heartbeat timeout and lease of a patient node.
	patientTimeout = 2 * time.Second

	// The bounds of the growth. Longer timers in the settings are not shortened.
	maxElection  = 16 * time.Second
	maxDiskGrace = 4 * time.Second
)

// Timers are the timeouts that adapt.
type Timers struct {
	Heartbeat time.Duration // silence after which a follower campaigns
	Election  time.Duration // how long a campaign, and each of its votes, may take
	Lease     time.Duration // silence of a majority after which a leader steps down
	// Confirmation is how old the confirmation of the view may be before the node's roles stop.
	Confirmation time.Duration
}

// Trouble is the evidence that the configured timers are too short.
type Trouble struct {
	Sync            time.Duration // what an fsync takes on this node
	FailedElections int           // recent terms in which no leader confirmed this node's view
	Lapses          int           // in the whole fleet; see History.Lapses
}

// Patient reports whether leaders are lost so often, without having died, that silence must be tolerated for longer.
func (t Trouble) Patient() bool { return max(t.Lapses, t.FailedElections) >= troubleLimit }

// Adapt returns the timers for a node with that trouble. Without trouble they are the configured ones.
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

// Describe tells an operator why a node is patient; "" if it is not.
func Describe(trouble Trouble, timers Timers) string {
	if !trouble.Patient() {
		return ""
	}
	cause := fmt.Sprintf("%d elections have failed", trouble.FailedElections)
	if trouble.Lapses >= trouble.FailedElections {
		cause = fmt.Sprintf("owners of roles have briefly lost the quorum %d times in %.0f minutes", trouble.Lapses, LapseMemory.Minutes())
	}
	return fmt.Sprintf("%s, so a leader may now be silent for %s", cause, timers.Lease)
}
