// This file checks, under random faults, that every plan is valid, names the right epochs, is deterministic and converges.

package placement

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// perturb makes one random change to the simulated fleet.
func perturb(t *rapid.T, s *sim) {
	n := rapid.IntRange(1, len(s.order)).Draw(t, "node")
	x := s.node(n)
	m, member := s.state.View().Member(s.order[n-1])
	switch rapid.IntRange(0, 7).Draw(t, "upset") {
	case 0:
		x.alive = !x.alive || s.order[n-1] == s.leader
	case 1:
		x.pg = !x.pg
	case 2:
		x.starts = !x.starts
	case 3:
		s.elect(n)
		s.node(n).alive = true
	case 4:
		to := map[fsm.MemberState]fsm.MemberState{fsm.Active: fsm.Draining, fsm.Draining: fsm.Active}[m.State]
		if member && to != 0 {
			s.memberState(n, to)
		}
	case 5:
		x.runs = rapid.SampledFrom([][]fsm.Role{fsm.Roles(), {}, {fsm.SchedulerLeader}}).Draw(t, "runs")
	case 6:
		r := rapid.SampledFrom(fsm.Roles()).Draw(t, "role")
		if !s.state.View().Role(r).Vacant() {
			s.giveUp(r)
		}
	case 7:
		s.apply(fsm.UpdateMember{Node: m.Node, ExpectedIncarnation: m.Incarnation, Incarnation: id[fsm.IncarnationID](1000 + s.index)})
	}
}

// checkPlan computes one plan and checks its commands without applying them.
func checkPlan(t *rapid.T, s *sim) []fsm.Command {
	in := s.input()
	cmds, next := Plan(in)
	again, nextAgain := Plan(in)
	require.Equal(t, cmds, again, "the same input gives the same plan")
	require.Equal(t, next, nextAgain, "and changes nothing it was given")

	if Settled(in) && len(cmds) == 0 {
		requireLasting(t, in)
	}
	planned := map[fsm.Role]bool{}
	for _, c := range cmds {
		switch c := c.(type) {
		case fsm.AssignRole:
			require.False(t, planned[c.Role], "two commands for %s", c.Role)
			planned[c.Role] = true
			requireEligible(t, in, c)
			g := in.View.Role(c.Role)
			require.False(t, g.Owner == c.Owner && g.Epoch > in.View.LeaderEpoch.Epoch, "moved to where it is")
		case fsm.ReleaseRole:
			require.False(t, planned[c.Role], "two commands for %s", c.Role)
			planned[c.Role] = true
			require.NotEmpty(t, c.Code)
			require.NotEmpty(t, c.Reason)
		default:
			require.Failf(t, "unexpected command", "%s", c.Kind())
		}
	}
	s.memory = next
	return cmds
}

// requireLasting checks that a settled role placement is stable. While the view is unchanged, neither time nor other
// nodes' reports may cause a new command. The only exception is taking a role from an owner that has not activated it.
func requireLasting(t *rapid.T, in Input) {
	own := slices.DeleteFunc(slices.Clone(in.Reports), func(r cluster.NodeReport) bool { return r.Node != in.Self })
	for _, reports := range [][]cluster.NodeReport{in.Reports, own} {
		later := in
		later.Reports, later.Now = reports, in.Now.Add(BackoffMax)
		cmds, _ := Plan(later)
		for _, c := range cmds {
			release, ok := c.(fsm.ReleaseRole)
			require.True(t, ok && release.Code == CodeInactive, "%+v", c)
		}
	}
}

// requireEligible checks that a role's new owner is eligible, without using the planner's own code.
func requireEligible(t *rapid.T, in Input, c fsm.AssignRole) {
	m, ok := in.View.Member(c.Owner)
	require.True(t, ok)
	require.Equal(t, fsm.Voter, m.Role)
	require.Equal(t, fsm.Active, m.State)
	require.Equal(t, m.Incarnation, c.Incarnation)
	var report *cluster.NodeReport
	for i, r := range in.Reports {
		if r.Node == c.Owner {
			report = &in.Reports[i]
		}
	}
	require.NotNil(t, report, "assigned to a node that has not reported")
	require.Equal(t, m.Incarnation, report.Incarnation)
	require.Less(t, in.Now.Sub(report.Received), time.Second)
	require.True(t, report.PGWritable)
	require.Contains(t, report.RunnableRoles, c.Role)
	if in.Backoff.leadership != in.View.LeaderEpoch.Epoch {
		return // Skip the backoff check, because backoffs recorded under an earlier leader no longer apply.
	}
	for _, d := range in.Backoff.Delays(in.Now) {
		require.False(t, d.Role == c.Role && d.Node == c.Owner, "assigned during its back-off")
	}
}

func TestPlansAreValidAndConvergeUnderRandomFaults(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := newSim(t, rapid.IntRange(1, 5).Draw(t, "voters"))
		s.elect(1)
		for range rapid.IntRange(1, 20).Draw(t, "steps") {
			perturb(t, s)
			for range rapid.IntRange(1, 20).Draw(t, "ticks") {
				// If nothing else changes, planning must converge in two rounds: one to vacate roles, and one to assign them.
				for round := 0; ; round++ {
					cmds := checkPlan(t, s)
					if len(cmds) == 0 {
						break
					}
					require.Less(t, round, 2, "the plan flaps:\n%s", s.history.String())
					for _, c := range cmds {
						s.record(c)
						s.apply(c) // The command must be accepted, because it was planned with up-to-date epochs.
					}
				}
				s.now = s.now.Add(step)
			}
		}
	})
}

// After any sequence of faults, every role must become active again under the current leader. That may
// take at most the maximum backoff, counted from when the fleet is healthy again.
func TestEveryRoleGetsAnOwnerOnceTheFleetIsHealthy(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := newSim(t, 3)
		s.elect(1)
		for range rapid.IntRange(1, 20).Draw(t, "steps") {
			perturb(t, s)
			s.run(step)
		}
		for n := range s.order {
			x := s.node(n + 1)
			x.alive, x.pg, x.starts, x.runs = true, true, true, fsm.Roles()
			if m, _ := s.state.View().Member(s.order[n]); m.State == fsm.Draining {
				s.memberState(n+1, fsm.Active)
			}
		}
		s.runEvery(time.Second, BackoffMax+cluster.InactiveBound+time.Second)
		v := s.state.View()
		for _, r := range fsm.Roles() {
			require.False(t, v.Role(r).Vacant(), "%s is vacant:\n%s", r, s.history.String())
			require.Greater(t, v.Role(r).Epoch, v.LeaderEpoch.Epoch)
		}
		// Once every role has an owner, no role may move again.
		before := v.Epoch
		s.runEvery(time.Second, 2*time.Minute)
		require.Equal(t, before, s.state.View().Epoch)
	})
}
