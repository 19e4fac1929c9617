// This file tests the error that a caller gets for a proposal that was attempted more than once.

package raftnode

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
)

// A proposal is retried although its first attempt may have been committed, or may still be. Its
// outcome must stay unknown if the retry fails, unless the state machine rejects it permanently.
func TestTemporaryRejectionOfARetryLeavesTheOutcomeUnknown(t *testing.T) {
	verdict := func(c fsm.RejectCode) error { return cluster.FromRejection(&fsm.Rejection{Code: c}) }
	transported := func(k cluster.Kind, code string) error { return &cluster.Error{Kind: k, Code: code} }
	for _, c := range []struct {
		err     error
		certain bool
	}{
		{verdict(fsm.RejectStaleEpoch), true},
		{verdict(fsm.RejectStaleLeader), true},
		{verdict(fsm.RejectNotOwner), true},
		{verdict(fsm.RejectIncarnation), true},
		{verdict(fsm.RejectInitialised), true},
		{verdict(fsm.RejectConfig), true},
		{verdict(fsm.RejectRemoved), true},
		{verdict(fsm.RejectInvalid), true},
		// These rejections of a retry are temporary. The original proposal may still be in flight, and could be accepted later.
		{verdict(fsm.RejectUninitialised), false},
		{verdict(fsm.RejectHeld), false},
		{verdict(fsm.RejectAbandoned), false},
		{verdict(fsm.RejectMember), false},
		{verdict(fsm.RejectBound), false},
		{verdict(fsm.RejectUnsupported), false},
		// In these cases, the retry reaches a leader that does not know this node yet or runs an older Forgeyard version.
		{transported(cluster.JoinRejected, "FY-NET-012"), false},
		{transported(cluster.IncompatibleVersion, "FY-NET-026"), false},
		{transported(cluster.TransportFailure, "FY-NET-015"), false},
		{transported(cluster.MembershipConflict, "FY-NET-010"), false},
		{transported(cluster.Fenced, "FY-NET-011"), false},
		{ErrMalformed, false},
		{cluster.ErrNotLeader, false},
		{cluster.ErrNoQuorum, false},
		{cluster.ErrEngineClosed, false},
		{cluster.ErrStoreFailed, false},
		{cluster.ErrNewerBuild, false},
		{ErrStoreStalled, false},
		{ErrApplyStalled, false},
		{ErrHandoverStuck, false},
		{ErrSuperseded, false},
	} {
		release, start := fsm.ReleaseRole{}, fsm.StartExclusiveOperation{}
		require.False(t, cluster.OutcomeUnknown(withOutcome(c.err, false, release)), "%v", c.err)
		require.Equal(t, !c.certain, cluster.OutcomeUnknown(withOutcome(c.err, true, release)), "%v", c.err)
		require.True(t, cluster.OutcomeUnknown(withOutcome(c.err, true, start)), "it expects no epoch: %v", c.err)
	}
}

// An isolated leader appends a proposal, loses its leadership, and then fails while the proposal is being retried. The
// outcome must be reported as unknown, because the entry is on its disk and may still be committed.
func TestNodeFailureDuringARetryLeavesTheOutcomeUnknown(t *testing.T) {
	bubble(t, 3, func(t *testing.T, f *fleet) {
		leader := f.leader()
		leader.connect(false)
		answer := make(chan error, 1)
		go func() {
			_, err := leader.node.Propose(t.Context(), fsm.Proposal{Request: cluster.NewRequestID(), Command: fsm.ReleaseRole{
				Role: fsm.SchedulerLeader, ExpectedEpoch: 1, Node: leader.id, Incarnation: leader.node.cfg.Self.Incarnation,
			}})
			answer <- err
		}()
		<-time.After(4 * fast.HeartbeatTimeout)
		_, leads := leader.node.Leadership()
		require.False(t, leads)
		require.Empty(t, answer, "it is tried again")
		leader.node.life.fail(cluster.ErrStoreFailed)
		err := <-answer
		require.ErrorIs(t, err, cluster.ErrStoreFailed)
		require.True(t, cluster.OutcomeUnknown(err), "%v", err)
	})
}

// A proposal that was forwarded to an unresponsive leader must be sent to the next leader as soon as there is one.
func TestForwardedProposalIsResentToTheNextLeader(t *testing.T) {
	bubble(t, 3, func(t *testing.T, f *fleet) {
		old := f.leader()
		follower := f.others(old)[0]
		asked := make(chan struct{})
		f.board.lines[old.id].Handle(transport.FamilyControl, methodPropose, func(ctx context.Context, _ transport.Peer, _ []byte) (any, error) {
			close(asked)
			<-ctx.Done()
			return nil, ctx.Err()
		})
		answer := make(chan error, 1)
		began := time.Now()
		go func() {
			_, err := follower.node.Propose(t.Context(), fsm.Proposal{Request: cluster.NewRequestID(), Command: fsm.ReleaseRole{
				Role: fsm.SchedulerLeader, ExpectedEpoch: 1, Node: follower.id, Incarnation: follower.node.cfg.Self.Incarnation,
			}})
			answer <- err
		}()
		<-asked
		old.connect(false)
		err := <-answer
		require.ErrorIs(t, err, cluster.ErrFenced)
		require.False(t, cluster.OutcomeUnknown(err), "%v", err)
		require.Less(t, time.Since(began), cluster.DefaultRequestTimeout/2)
		old.connect(true)
	})
}
