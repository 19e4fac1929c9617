// This file contains the observations of one node from which a status is built.

package health

import (
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// The thresholds of the health checks.
const (
	// ContactLimit is how long a member may be silent before it counts as unreachable.
	ContactLimit = 2 * time.Second
	// LagLimit is how many log entries a member may be behind before it counts as lagging.
	LagLimit = 256
	// DefaultElection is the election timeout that is assumed if Config sets none.
	DefaultElection = 500 * time.Millisecond
)

// Input is everything a status depends on.
type Input struct {
	Self     cluster.Identity
	View     cluster.View
	Own      cluster.HealthReport // this process's current report
	Facts    Facts                // what the leader knows; From is zero when no leader answered
	Probes   []Probe              // this node's own attempts to reach others
	Election time.Duration        // election timeout
	// LeaderSince is when this node last saw the known leader change, including to no leader. It is zero before the
	// first observation.
	LeaderSince time.Time
	Now         time.Time
	Elections   int // the elections that this node has seen in the last five minutes
	// Found holds problems that cannot be derived from the view, such as jobs that no agent can
	// run. If any is a warning or a failure, the status is not HEALTHY.
	Found []Finding
	// RoleNames holds the names of custom roles, which programs that embed Forgeyard define.
	RoleNames map[fsm.Role]string
	// LastBackup is when the fleet has last backed itself up; zero if that is unknown.
	LastBackup time.Time
	// Installed reports that "forgeyard init" created the fleet, so advice must use the "forgeyard fleet" commands to change its machines.
	Installed bool
}

// Facts holds the health information that only the Raft leader has. Times are given as ages instead of
// timestamps, because Facts is sent to other nodes, whose clocks may differ.
type Facts struct {
	From    fsm.NodeID    `json:"from"`    // the leader that reported the facts
	Applied uint64        `json:"applied"` // the index of the last Raft entry that the leader has applied
	Reports []ReportFact  `json:"reports"`
	Peers   []PeerFact    `json:"peers"`
	Backoff []BackoffFact `json:"backoff"`
}

// ReportFact is a node's newest health report and how old it is.
type ReportFact struct {
	cluster.HealthReport
	AgeMS int64 `json:"age_ms"`
}

// PeerFact is a member's replication progress and the age of its last response.
type PeerFact struct {
	Node       fsm.NodeID `json:"node"`
	MatchIndex uint64     `json:"match_index"`
	ContactMS  int64      `json:"contact_ms"` // the milliseconds since the member's last response, or -1 if it has never responded
}

// BackoffFact names a node that is temporarily excluded from a role.
type BackoffFact struct {
	Role     fsm.Role   `json:"role"`
	Node     fsm.NodeID `json:"node"`
	Failures int        `json:"failures"`
	LeftMS   int64      `json:"left_ms"`
}

// Probe is the newest result of this node's own attempts to reach a member.
type Probe struct {
	Node      fsm.NodeID
	LastOK    time.Time     // monotonic; zero when never
	Since     time.Time     // when the result last changed
	Err       string        // why the last attempt failed; empty when it succeeded
	RoundTrip time.Duration // the duration of the last attempt; 0 if it failed
}

// report returns a member's health report if it is recent and comes from the member's current process.
func (in Input) report(m fsm.Member) (cluster.HealthReport, bool) {
	if m.Node == in.Self.Node {
		return in.Own, m.Incarnation == in.Self.Incarnation
	}
	for _, r := range in.Facts.Reports {
		if r.Node == m.Node && r.Incarnation == m.Incarnation && r.AgeMS <= ContactLimit.Milliseconds() {
			return r.HealthReport, true
		}
	}
	return cluster.HealthReport{}, false
}

func (in Input) peer(n fsm.NodeID) (PeerFact, bool) {
	for _, p := range in.Facts.Peers {
		if p.Node == n {
			return p, true
		}
	}
	return PeerFact{}, false
}

func (in Input) probe(n fsm.NodeID) (Probe, bool) {
	for _, p := range in.Probes {
		if p.Node == n {
			return p, true
		}
	}
	return Probe{}, false
}

// name is a member's label, or its id when it has none.
func (in Input) name(n fsm.NodeID) string {
	if n.IsZero() {
		return ""
	}
	if m, ok := in.View.Member(n); ok && m.Name != "" {
		return m.Name
	}
	return n.String()
}

// age returns how long ago a quorum confirmed the view, or false if none ever has.
func (in Input) age() (time.Duration, bool) {
	if in.View.Confirmed.IsZero() {
		return 0, false
	}
	return max(0, in.Now.Sub(in.View.Confirmed)), true
}

// current reports whether this node knows a leader, and a quorum has confirmed its view recently enough for the view to be trusted.
func (in Input) current() bool {
	age, ok := in.age()
	return ok && age <= in.View.Condition.ConfirmationBound() && !in.View.KnownLeader.IsZero()
}

// unconfirmedSince reports whether the view's last confirmation was still valid at time t.
func (in Input) unconfirmedSince(t time.Time) bool {
	return !in.View.Confirmed.IsZero() && t.Sub(in.View.Confirmed) <= in.View.Condition.ConfirmationBound()
}
