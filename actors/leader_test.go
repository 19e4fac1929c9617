// This file tests the coordination leader's actor. The actor commits its epoch, assigns roles as the
// planner decides, and stops when the node loses leadership.

package actors

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// planFunc adapts a function to the Planner interface.
type planFunc func(cluster.View) []fsm.Command

func (f planFunc) Plan(v cluster.View, _ []cluster.NodeReport, _ time.Time) []fsm.Command {
	return f(v)
}

func (planFunc) Settled(cluster.View, []cluster.NodeReport) bool { return false }

// grantHere assigns the role to this node while it is vacant.
func grantHere(v cluster.View) []fsm.Command {
	g := v.Role(role)
	if !g.Vacant() && g.Epoch > v.LeaderEpoch.Epoch {
		return nil
	}
	return []fsm.Command{fsm.AssignRole{Leader: v.LeaderEpoch, Role: role, ExpectedEpoch: g.Epoch, Owner: member(1).Node, Incarnation: member(1).Incarnation}}
}

func planWith(f planFunc) func(*Config) {
	return func(c *Config) { c.NewPlanner = func() Planner { return f } }
}

func TestLeaderCommitsItsEpochBeforeAssigningRoles(t *testing.T) {
	bubble(t, planWith(grantHere), func(t *testing.T, h *host) {
		h.settle(time.Second)
		require.Empty(t, h.backend.proposed(), "nobody leads here")
		term := h.backend.lead()
		epoch := h.active(role)
		v := h.backend.view()
		require.Equal(t, term, v.LeaderEpoch.Term)
		require.Greater(t, epoch, v.LeaderEpoch.Epoch)
		h.settle(time.Second)
		require.Len(t, h.backend.proposed(), 2, "one leadership and one grant, though it planned at every tick")

		next := h.backend.lead()
		h.eventually("the next leadership", func() bool { return h.backend.view().LeaderEpoch.Term == next })
		require.Greater(t, h.active(role), epoch, "a leader change takes a new epoch for every role")

		h.backend.follow()
		h.eventually("no leader", func() bool { return h.sys.leader.current() == nil })
	}, &probe{role: role})
}

// A restarted node can win an election before its new incarnation is recorded in Raft. It must not propose anything until
// then. Otherwise it would spin: each rejected proposal adds a log entry, and each entry wakes the leader to try again.
func TestLeaderProposesNothingUntilItsProcessIsRegistered(t *testing.T) {
	bubble(t, planWith(grantHere), func(t *testing.T, h *host) {
		m, ok := h.backend.view().Member(member(1).Node)
		require.True(t, ok)
		announce := func(from, to fsm.IncarnationID) {
			h.backend.commit(fsm.UpdateMember{
				Node: m.Node, ExpectedIncarnation: from, Incarnation: to, Name: m.Name, Endpoint: m.Endpoint, Agents: m.Agents, Protocol: m.Protocol, Build: m.Build,
			})
		}
		earlier := member(2).Incarnation
		announce(m.Incarnation, earlier)
		h.backend.lead()
		h.settle(time.Second)
		require.Empty(t, h.backend.proposed())
		announce(earlier, m.Incarnation)
		h.active(role)
	}, &probe{role: role})
}

// A leader whose incarnation is never committed must transfer leadership.
func TestLeaderStepsDownIfItsProcessIsNeverRegistered(t *testing.T) {
	bubble(t, planWith(grantHere), func(t *testing.T, h *host) {
		m, _ := h.backend.view().Member(member(1).Node)
		h.backend.commit(fsm.UpdateMember{
			Node: m.Node, ExpectedIncarnation: m.Incarnation, Incarnation: member(2).Incarnation, Name: m.Name, Endpoint: m.Endpoint, Agents: m.Agents, Protocol: m.Protocol, Build: m.Build,
		})
		h.backend.lead()
		h.settle(establishTimeout)
		require.Empty(t, h.backend.steppedDown())
		h.settle(2 * time.Second)
		require.Len(t, h.backend.steppedDown(), 1)
		require.Empty(t, h.backend.proposed())
	}, &probe{role: role})
}

// A leader that is not in the member list must transfer leadership. It must not propose anything, because each rejected proposal adds a log entry.
func TestLeaderThatIsNotAMemberStepsDown(t *testing.T) {
	bubble(t, planWith(grantHere), func(t *testing.T, h *host) {
		h.backend.commit(fsm.RemoveMember{ExpectedConfig: h.backend.view().Config, Node: member(1).Node, Force: true})
		h.backend.lead()
		h.settle(establishTimeout)
		require.Empty(t, h.backend.steppedDown())
		h.settle(2 * time.Second)
		require.Len(t, h.backend.steppedDown(), 1)
		h.settle(establishTimeout)
		require.Len(t, h.backend.steppedDown(), 2, "it is asked again")
		require.Empty(t, h.backend.proposed())
	}, &probe{role: role})
}

// A leader must transfer leadership if the proposal of its leadership epoch is rejected for any reason.
func TestLeaderStepsDownIfItsEpochProposalIsRejected(t *testing.T) {
	bubble(t, planWith(grantHere), func(t *testing.T, h *host) {
		h.backend.refuseWith(&cluster.Error{Kind: cluster.Fenced, Code: "FY-TEST-004"})
		h.backend.lead()
		h.settle(establishTimeout)
		require.Empty(t, h.backend.steppedDown())
		h.settle(2 * time.Second)
		require.Len(t, h.backend.steppedDown(), 1)
	}, &probe{role: role})
}

// If there is no other member, the leader keeps trying until it can commit its epoch.
func TestSoleMemberDoesNotStepDown(t *testing.T) {
	bubble(t, planWith(grantHere), func(t *testing.T, h *host) {
		h.backend.commit(fsm.RemoveMember{ExpectedConfig: h.backend.view().Config, Node: member(2).Node, Force: true})
		h.backend.refuseWith(&cluster.Error{Kind: cluster.Fenced, Code: "FY-TEST-004"})
		h.backend.lead()
		h.settle(2*establishTimeout + time.Second)
		require.Greater(t, len(h.backend.proposed()), 20)
		h.backend.refuseWith(nil)
		h.active(role)
		require.Empty(t, h.backend.steppedDown())
	}, &probe{role: role})
}

// A rejected proposal adds a log entry, which wakes the leader. The leader must therefore back off before it proposes again.
func TestLeaderBacksOffAfterARejectedProposal(t *testing.T) {
	bubble(t, planWith(grantHere), func(t *testing.T, h *host) {
		h.backend.refuseWith(&cluster.Error{Kind: cluster.Fenced, Code: "FY-TEST-004"})
		h.backend.lead()
		for range 1000 {
			h.backend.hints.Notify()
			h.settle(time.Millisecond)
		}
		require.Len(t, h.backend.proposed(), 5, "after pauses of 50, 100, 200 and 400 ms")
	}, &probe{role: role})
}

func TestLeaderReportsRepeatedProposalFailures(t *testing.T) {
	var plans atomic.Bool
	plan := func(v cluster.View) []fsm.Command {
		if !plans.Load() {
			return nil
		}
		return grantHere(v)
	}
	bubble(t, planWith(plan), func(t *testing.T, h *host) {
		term := h.backend.lead()
		h.eventually("the leadership", func() bool { return h.backend.view().LeaderEpoch.Term == term })
		h.backend.refuseWith(&cluster.Error{Kind: cluster.Fenced, Code: "FY-TEST-004"})
		plans.Store(true)
		h.settle(failingFor + time.Second)
		path := h.sys.leader.current().path()
		info, _ := h.entry(path)
		require.True(t, info.KeepsFailing)

		h.backend.refuseWith(nil)
		h.active(role)
		info, _ = h.entry(path)
		require.Zero(t, info.Failures, "a commit ends the streak")
	}, &probe{role: role})
}

// If a new leader does not learn the outcome of its proposal for an epoch, it retries with the same
// request id. This ensures that it is given only one epoch.
func TestLeaderReusesTheRequestIDWhenRetryingItsEpochProposal(t *testing.T) {
	bubble(t, planWith(grantHere), func(t *testing.T, h *host) {
		h.backend.refuseWith(&cluster.Error{Kind: cluster.TransportFailure, Code: "FY-TEST-004", OutcomeUnknown: true})
		before := h.backend.view().Epoch
		h.backend.lead()
		h.settle(time.Second)
		require.Greater(t, len(h.backend.proposed()), 3)
		require.Zero(t, len(slices.Compact(h.backend.proposed()))-1, "the same command each time")
		h.backend.refuseWith(nil)
		h.active(role)
		require.Equal(t, before+2, h.backend.view().Epoch)
	}, &probe{role: role})
}

// A panic in the planner restarts the leader actor. Once the budget is exhausted, leadership is transferred.
func TestLeaderStepsDownWhenItsRestartBudgetIsExhausted(t *testing.T) {
	var calls atomic.Int32
	broken := func(cluster.View) []fsm.Command { calls.Add(1); panic("test panic") }
	bubble(t, planWith(broken), func(t *testing.T, h *host) {
		h.backend.lead()
		h.eventually("stepped down", func() bool { return len(h.backend.steppedDown()) == 1 })
		require.Contains(t, h.backend.steppedDown()[0], "test panic")
		require.EqualValues(t, 4, calls.Load())
		h.settle(5 * time.Second)
		require.EqualValues(t, 4, calls.Load(), "it pauses when no other voter took over")
		h.eventually("another try", func() bool { return calls.Load() > 4 })
		require.Empty(t, h.exits)
	})
}

func TestCrashedLeaderActorIsRestarted(t *testing.T) {
	bubble(t, planWith(grantHere), func(t *testing.T, h *host) {
		h.backend.lead()
		h.active(role)
		first := h.sys.leader.current()
		h.crash(first.path())
		h.eventually("a new leader actor", func() bool {
			l := h.sys.leader.current()
			return l != nil && l != first
		})
		h.backend.vacate(role)
		h.active(role)
		info, _ := h.entry(pathLeader)
		require.Equal(t, 1, info.Restarts)
	}, &probe{role: role})
}
