// Package reports stores the health reports that Raft followers send with their pings to the leader,
// and the conclusions that the leader draws from them.
package reports

import (
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/vitals"
	"github.com/forgeyard/forgeyard/fsm"
)

const (
	// AssessmentLife is how long the leader's assessment of the members' health stays valid. It is longer than an election takes.
	AssessmentLife = 10 * time.Second
	// reportLife is the maximum age of a health report that the leader uses when it compares the daemons' speed.
	reportLife = 2 * time.Second
)

// Measurements are the health measurements that a follower sends with its pings.
type Measurements struct {
	Vitals vitals.Vitals `cbor:"1,keyasint"`
	Lapses int           `cbor:"2,keyasint,omitempty"`
}

// Assessment is the leader's evaluation of all daemons' health measurements. The leader includes it in its replies to their reports.
type Assessment struct {
	Sick   vitals.Diagnosis `cbor:"1,keyasint,omitzero"`
	Lapses int              `cbor:"2,keyasint,omitempty"`
}

// Report is the content of a member's newest ping.
type Report struct {
	cluster.NodeReport
	Measurements Measurements
}

// Store holds the leader's record of its members' health. It is cleared at the start of every leadership.
type Store struct {
	mu   sync.Mutex
	byID map[fsm.NodeID]Report
}

// NewStore returns an empty store.
func NewStore() *Store { return &Store{byID: map[fsm.NodeID]Report{}} }

// Put replaces a member's report.
func (r *Store) Put(x Report) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.byID[x.Node] = x
}

// Heard records that a message arrived from the given incarnation of a node. It advances the Received
// time of that incarnation's last health report, so that the report still counts as recent.
func (r *Store) Heard(node fsm.NodeID, inc fsm.IncarnationID, at time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if x, ok := r.byID[node]; ok && x.Incarnation == inc && at.After(x.Received) {
		x.Received = at
		r.byID[node] = x
	}
}

// Clear forgets all reports.
func (r *Store) Clear() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.byID = map[fsm.NodeID]Report{}
}

// List returns a copy of the reports.
func (r *Store) List() []Report {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := make([]Report, 0, len(r.byID)+1)
	for _, x := range r.byID {
		out = append(out, x)
	}
	return out
}

// Assess summarizes the members' recent health reports. It sums their brief losses of quorum, and
// looks for a voter that is much slower than the others.
func Assess(view fsm.View, reports []Report, now time.Time) (a Assessment) {
	var voters []vitals.Daemon
	for _, r := range reports {
		member, listed := view.Member(r.Node)
		if !listed || member.Incarnation != r.Incarnation || now.Sub(r.Received) > AssessmentLife {
			continue
		}
		a.Lapses += r.Measurements.Lapses
		if member.Role == fsm.Voter && now.Sub(r.Received) <= reportLife {
			voters = append(voters, vitals.Daemon{Node: r.Node, Vitals: r.Measurements.Vitals, CanWork: CanWork(member, r.HealthReport)})
		}
	}
	a.Sick = vitals.Diagnose(voters)
	return a
}

// CanWork reports whether a voter could lead and run roles.
func CanWork(member fsm.Member, r cluster.HealthReport) bool {
	canLead := member.State == fsm.Active && r.Unfit == "" && r.DiskFault == ""
	return canLead && r.PGWritable && len(r.RunnableRoles) > 0
}
