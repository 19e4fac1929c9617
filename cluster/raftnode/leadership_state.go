// This file defines the leadership states of a node and the transitions between them. It is pure.

package raftnode

// phase is the kind of a leadershipState.
type phase int

const (
	// following means that this node is not the Raft leader. It may be a candidate.
	following phase = iota
	// establishing means that this node has won an election, but may not have applied the entries of earlier terms.
	establishing
	// leading means that this node is the Raft leader and has applied every entry of earlier terms, as a Raft barrier has shown.
	leading
	// failed means that this node has had a fatal error. If the node is or becomes the leader, it transfers leadership.
	failed
)

// leadershipState is the node's current leadership phase. It includes the Raft term that the node has
// won, if the node is the leader or is establishing itself as the leader.
type leadershipState struct {
	phase phase
	term  uint64
}

// leadershipFacts holds the facts that determine the next leadership state.
type leadershipFacts struct {
	term           uint64 // the library's current term
	raftLeader     bool   // whether this node is the Raft leader in the current term
	barrierApplied bool   // the Raft barrier has just completed, so all entries of earlier terms are applied
	failed         bool   // the node has had a fatal error
}

// next returns the state that follows s. The first row that matches applies.
//
//	state                  facts                           next state
//	failed                 any                             failed
//	any                    failed                          failed
//	any                    not the Raft leader             following
//	leading term T         leader of T                     leading T
//	establishing term T    leader of T, barrier applied    leading T
//	any                    leader of a term U              establishing U
func (s leadershipState) next(f leadershipFacts) leadershipState {
	switch {
	case s.phase == failed, f.failed:
		return leadershipState{phase: failed}
	case !f.raftLeader:
		return leadershipState{phase: following}
	case s == leadershipState{leading, f.term}:
		return s
	case s == leadershipState{establishing, f.term} && f.barrierApplied:
		return leadershipState{leading, f.term}
	}
	return leadershipState{establishing, f.term}
}
