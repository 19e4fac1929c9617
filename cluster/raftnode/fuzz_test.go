// This file fuzzes the control messages that a node receives from other nodes.

package raftnode

import (
	"bytes"
	"math"
	"testing"
	"time"

	"github.com/fxamacker/cbor/v2"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode/early"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/corpus"
)

func FuzzControlRequest(f *testing.F) {
	node, inc := fsm.NodeID{15: 1}, fsm.IncarnationID{15: 2}
	proposal, err := fsm.EncodeProposal(fsm.Proposal{Request: fsm.RequestID{15: 3}, Command: fsm.ReleaseRole{
		Role: fsm.SchedulerLeader, ExpectedEpoch: 7, Node: node, Incarnation: inc, Code: "FY-ROLE-001", Reason: "r",
	}})
	require.NoError(f, err)
	report := cluster.HealthReport{
		Node: node, Incarnation: inc, PGWritable: true, PGWritableFor: time.Minute, RunnableRoles: fsm.Roles(), AppliedIndex: 9,
		Roles: []cluster.RoleStatus{{Role: fsm.SchedulerLeader, Epoch: 7}},
	}
	own := report
	own.Roles = make([]cluster.RoleStatus, 300) // This is more roles than a request may contain.
	for name, v := range map[string]any{
		"propose": proposeRequest{Proposal: proposal}, "propose nothing": proposeRequest{}, "propose rubbish": proposeRequest{Proposal: []byte{1, 2}},
		"ping": pingRequest{Report: report}, "ping of all": pingRequest{Report: own}, "negative time": pingRequest{Report: cluster.HealthReport{PGWritableFor: -1}},
		"testimony":     early.Testimony{Gone: true, Position: early.Position{Term: 2, Index: 9}},
		"propose reply": proposeReply{Result: fsm.Result{Epoch: 8}, Index: 10, Term: 2}, "ping reply": pingReply{Age: time.Second, Index: 3},
	} {
		b, err := cbor.Marshal(v)
		require.NoError(f, err)
		corpus.Add(f, name, b)
	}
	corpus.Add(f, "nested", bytes.Repeat([]byte{0x81}, 64))
	corpus.Add(f, "an array of all memory", []byte{0xa1, 0x01, 0x9b, 0x7f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff})
	corpus.Add(f, "tagged", []byte{0xc1, 0x00})
	f.Fuzz(func(t *testing.T, b []byte) {
		var propose proposeRequest
		if err := DecodeRequest(b, &propose); err != nil {
			require.ErrorIs(t, err, ErrMalformed)
		} else if p, err := fsm.DecodeProposal(propose.Proposal); err == nil {
			// Whoever the sender is, it may forward only commands about itself.
			other := cluster.Identity{Node: fsm.NodeID{15: 99}, Incarnation: inc}
			require.False(t, forwardable(p.Command, other), "%#v", p.Command)
		}
		var said early.Testimony
		if err := DecodeRequest(b, &said); err != nil {
			require.ErrorIs(t, err, ErrMalformed)
		}
		var ping pingRequest
		if err := DecodeRequest(b, &ping); err != nil {
			require.ErrorIs(t, err, ErrMalformed)
			return
		}
		again, err := cbor.Marshal(ping)
		require.NoError(t, err)
		var back pingRequest
		require.NoError(t, DecodeRequest(again, &back))
		require.Equal(t, ping.Report.Node, back.Report.Node)
		require.LessOrEqual(t, len(ping.Report.Roles), 256)
	})
}

// FuzzControlReply fuzzes the replies that a follower receives from the leader. Whatever the reply to a
// ping says, the view's confirmation time must not be later than the time at which the ping was sent.
func FuzzControlReply(f *testing.F) {
	for name, v := range map[string]any{
		"proposed": proposeReply{Result: fsm.Result{Epoch: 8, Config: 3}, Index: 10, Term: 2}, "replayed": proposeReply{Result: fsm.Result{Epoch: 8, NoOp: true}, Index: 10, Term: 2, Replay: true},
		"proposed nothing": proposeReply{}, "ping": pingReply{Age: time.Second, Index: 3}, "just confirmed": pingReply{Index: 3}, "confirmed in time to come": pingReply{Age: -time.Hour, Index: 3},
		"oldest": pingReply{Age: math.MaxInt64, Index: math.MaxUint64}, "never": pingReply{Age: math.MinInt64}, "a request": pingRequest{Report: cluster.HealthReport{Node: fsm.NodeID{15: 1}}},
	} {
		b, err := cbor.Marshal(v)
		require.NoError(f, err)
		corpus.Add(f, name, b)
	}
	corpus.Add(f, "null", []byte{0xf6})
	corpus.Add(f, "nothing", []byte{})
	corpus.Add(f, "an age of text", []byte{0xa1, 0x01, 0x61, 'x'})
	corpus.Add(f, "an index below zero", []byte{0xa1, 0x02, 0x20})
	sent := time.Date(2026, 11, 30, 0, 0, 0, 0, time.UTC)
	f.Fuzz(func(t *testing.T, b []byte) {
		// These are replies, but DecodeRequest can stand in for the transport's reply decoder. That decoder
		// has looser limits, which affect no field of these two types.
		var proposed proposeReply
		if DecodeRequest(b, &proposed) == nil {
			commit := proposed.commit()
			require.Equal(t, cluster.Commit{Result: fsm.Result{Epoch: proposed.Result.Epoch, Config: proposed.Result.Config, NoOp: proposed.Result.NoOp, Replay: proposed.Replay},
				Index: proposed.Index, Term: proposed.Term}, commit)
			again, err := cbor.Marshal(proposeReply{Result: commit.Result, Index: commit.Index, Term: commit.Term, Replay: commit.Replay})
			require.NoError(t, err)
			var back proposeReply
			require.NoError(t, DecodeRequest(again, &back))
			require.Equal(t, commit, back.commit(), "as the leader sends it on")
		}
		var ping pingReply
		if DecodeRequest(b, &ping) == nil {
			a := ping.proof(sent)
			require.False(t, a.at.After(sent), "%s after the question", a.at.Sub(sent))
			var c confirmation
			c.answered(a, 0)
			c.appliedTo(a.index)
			require.True(t, c.at().Equal(a.at))
		}
	})
}
