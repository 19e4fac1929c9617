// This file tests that doctor reports replicas whose states differ at the same log index.

package raftrecovery

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
)

// direct is a fake RPC transport that calls its single handler directly.
type direct struct{ handler transport.Handler }

func (d *direct) Handle(_ transport.Family, _ string, h transport.Handler) { d.handler = h }

func (d *direct) Call(ctx context.Context, _ fsm.NodeID, _ transport.Family, _ string, _, resp any) error {
	answer, err := d.handler(ctx, transport.Peer{}, nil)
	*resp.(*stateHash) = answer.(stateHash)
	return err
}

func TestDivergentRaftReplicasAreReported(t *testing.T) {
	member := func(name string) fsm.Member {
		return fsm.Member{Node: cluster.NewNodeID(), Incarnation: cluster.NewIncarnationID(), Name: name, Role: fsm.Learner, Endpoint: "127.0.0.1:1", Protocol: protocol}
	}
	a, b := member("a"), member("b")
	own, err := fsm.NewState().Refound(fsm.Refounding{Cluster: cluster.NewClusterID(), Name: "c", Founder: a, Generation: 2, Index: 1, Term: 1})
	require.NoError(t, err)
	apply := func(s *fsm.State, c fsm.Command) {
		_, err := s.Apply(s.View().Index+1, 1, fsm.Proposal{Request: cluster.NewRequestID(), Command: c})
		require.NoError(t, err)
	}
	apply(own, fsm.AddLearner{ExpectedConfig: own.View().Config, Member: b})
	theirs, wire := own.Clone(), &direct{}
	Replicas{State: func() *fsm.State { return theirs }, Control: wire}.Serve()
	here := Replicas{Self: a.Node, State: func() *fsm.State { return own }, Control: wire}
	require.Empty(t, here.Findings(t.Context()))

	apply(own, fsm.UpdateMember{Node: b.Node, ExpectedIncarnation: b.Incarnation, Build: "one"})
	require.Empty(t, here.Findings(t.Context()), "the other member only lags")

	apply(theirs, fsm.UpdateMember{Node: b.Node, ExpectedIncarnation: b.Incarnation, Build: "another"})
	found := here.Findings(t.Context())
	require.Len(t, found, 1)
	require.Equal(t, "a and b hold different states at entry 3", found[0].Summary)
}
