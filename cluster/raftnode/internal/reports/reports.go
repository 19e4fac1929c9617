// Package reports holds what the followers tell the leader with their pings, and what the leader concludes from it.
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
	// reportLife is how long after a daemon's last report the leader still includes it when comparing the daemons' speed.
	reportLife = 2 * time.Second
)

// Measurements are the health measurements that a follower sends with its pings.
type Measurements struct {
	Vitals vitals.Vitals `cbor:"1,keyasint"`
	Lapses int           `cbor:"2,keyasint,omitempty"`
}

// Assessment is what the leader concludes from all measurements, and adds to its replies.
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

// Heard updates the receive time of a process's health report when any other message arrives from that process.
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

// Assess adds up how often the running processes have briefly lost the quorum, and looks for a voter that is much slower than the others.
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
