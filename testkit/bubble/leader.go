// This file finds the leader and commits commands through it.

package bubble

import (
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// Leader waits until a running daemon is the Raft leader, and returns that daemon. Roles may be running on other daemons.
func (f *Fleet) Leader() (leader *Node) {
	f.t.Helper()
	f.Await("a leader", func() bool {
		for _, n := range f.Nodes {
			if !n.Running() {
				continue
			}
			if _, leads := n.Coordination().Leadership(); leads && n.Coordination().View().Leader == n.ID {
				leader = n
			}
		}
		return leader != nil
	})
	return leader
}

// Commit proposes a Raft command on the current leader, and waits until every running daemon has
// applied it. The callback `command` builds the command from the leader's view.
func (f *Fleet) Commit(command func(fsm.View) fsm.Command) {
	f.t.Helper()
	proposal := fsm.Proposal{Request: cluster.NewRequestID(), Command: command(f.Leader().Coordination().View().View)}
	var applied uint64
	f.Await("the command is committed", func() bool {
		engine := f.Leader().Coordination()
		_, err := engine.Propose(f.t.Context(), proposal) // Retrying is harmless, because the proposal has a request ID.
		if kind := cluster.KindOf(err); kind == cluster.NotLeader || kind == cluster.NoQuorum || kind == cluster.TransportFailure {
			return false
		}
		require.NoError(f.t, err)
		applied = engine.View().Index
		return true
	})
	for _, n := range f.Nodes {
		f.Await(n.Name+" applies the command", func() bool { return !n.Running() || n.Coordination().View().Index >= applied })
	}
}
