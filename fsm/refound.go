// This file builds the initial state for a cluster that restarts with a new Raft log after losing its quorum.

package fsm

import (
	"errors"
	"fmt"
	"slices"
)

// Refounding describes how a cluster that has lost its quorum restarts with a new Raft log and a single member.
type Refounding struct {
	Cluster    ClusterID
	Name       string // the cluster's name; used only if the old state is empty
	Founder    Member // the only member; its Role and State are ignored
	Generation Generation
	MinEpoch   Epoch
	// Index and Term are the Raft log position at which the recovered cluster starts.
	Index, Term uint64
}

// Refound returns the initial state for a new Raft log, after the quorum was lost. It does not change s, which may be empty. In the
// new state every member except the founder is removed, and every role is vacant. The maintenance state, revocations and service
// tokens are kept, and exclusive operations remain recorded, but as abandoned by their owners.
func (s *State) Refound(r Refounding) (*State, error) {
	b := s.body.clone()
	if b.ClusterID.IsZero() {
		b.ClusterID, b.ClusterName, b.Maintenance = r.Cluster, r.Name, Normal
	}
	if b.ClusterID != r.Cluster {
		return nil, fmt.Errorf("the coordination state belongs to cluster %s, not %s", b.ClusterID, r.Cluster)
	}
	if _, gone := b.removed(r.Founder.Node); gone {
		return nil, fmt.Errorf("node %s was removed and may never return", r.Founder.Node)
	}
	if err := errors.Join(RaiseGeneration{Expected: b.Generation, To: r.Generation, MinEpoch: r.MinEpoch}.check(), r.Founder.check()); err != nil {
		return nil, err
	}
	for _, m := range b.Config.Members {
		if m.Node != r.Founder.Node {
			i, _ := b.removed(m.Node)
			b.Removed = slices.Insert(b.Removed, i, m.Node)
		}
	}
	r.Founder.Role, r.Founder.State = Voter, Active
	b.Config = configuration{Version: b.Config.Version + 1, Members: []Member{r.Founder}}
	b.Leader, b.Recent = leader{}, []request{}
	b.Feature = max(b.Feature, Feature2) // The field Founded exists only from feature version 2 on.
	b.Schema = schemaOf(b.Feature)
	next := &State{at: entry{Index: r.Index, Term: r.Term}}
	if _, rej := (RaiseGeneration{Expected: b.Generation, To: r.Generation, MinEpoch: r.MinEpoch, Refound: true}).apply(&b, next.at); rej != nil {
		return nil, rej
	}
	next.body = b
	return next, b.checkInvariants()
}
