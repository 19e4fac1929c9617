// This file tests the safety checks over small fleets.

package membership

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
)

// sketch builds a fleet from a string with one letter per member. V is an active voter, U an
// unreachable voter, D a drained voter, X a leaving voter, and L a learner.
func sketch(letters string) (fsm.View, Reachable) {
	v, up := fsm.View{}, Reachable{}
	for i, c := range letters {
		m := fsm.Member{Node: fsm.NodeID{byte(i + 1)}, Name: "node-" + string(rune('a'+i)), Role: fsm.Voter, State: fsm.Active}
		switch c {
		case 'D':
			m.State = fsm.Draining
		case 'X':
			m.State = fsm.Leaving
		case 'L':
			m.Role = fsm.Learner
		}
		v.Members, up[m.Node] = append(v.Members, m), c != 'U'
	}
	return v, up
}

func TestUnsafeMembershipChangesAreRefused(t *testing.T) {
	first := fsm.NodeID{1}
	checks := map[string]func(fsm.View, Reachable) model.Verdict{
		"stop":    func(v fsm.View, up Reachable) model.Verdict { return CanStop(v, up, first) },
		"drain":   func(v fsm.View, up Reachable) model.Verdict { return CanDrain(v, up, first) },
		"remove":  func(v fsm.View, up Reachable) model.Verdict { return CanRemove(v, up, first, false) },
		"force":   func(v fsm.View, up Reachable) model.Verdict { return CanRemove(v, up, first, true) },
		"promote": func(v fsm.View, up Reachable) model.Verdict { return CanPromoteLearner(v, up, first) },
	}
	for _, c := range []struct{ check, fleet, refusal string }{
		{"stop", "VVV", ""}, {"stop", "UVV", ""}, {"stop", "DVV", ""}, {"stop", "LVU", ""}, {"stop", "VVVVU", ""},
		{"stop", "VVU", "stopping node-a would leave 1 of 3 voters available, and the quorum needs 2 (node-c is unreachable or cannot store a vote)"},
		{"stop", "VVD", "node-c is draining"}, {"stop", "DVU", "1 of 3"}, {"stop", "V", "0 of 1"}, {"stop", "", "not a member"},
		{"drain", "VVV", ""}, {"drain", "DVU", ""}, {"drain", "UVV", ""},
		{"drain", "VVD", "draining node-a would leave 1 of 3"}, {"drain", "VVX", "node-c is leaving"}, {"drain", "VUU", "no quorum"},
		{"remove", "VVV", ""}, {"remove", "VV", ""}, {"remove", "LVVU", ""}, {"remove", "XVV", ""},
		{"remove", "VL", "only voter"}, {"remove", "UVV", "unreachable and cannot be drained"}, {"remove", "VVU", "1 of 2"},
		{"force", "UVV", ""}, {"force", "UVD", ""}, {"force", "VVU", "1 of 2"}, {"force", "UUV", "no quorum"},
		{"promote", "LV", ""}, {"promote", "LVVU", ""}, {"promote", "LVVD", ""}, {"promote", "LVDD", "2 of 4"},
	} {
		got := checks[c.check](sketch(c.fleet))
		require.Equal(t, c.refusal == "", got.Allowed, "%s %s: %s", c.check, c.fleet, got.Reason)
		if !got.Allowed {
			require.ErrorIs(t, got.Err(), model.ErrUnsafe)
			require.Contains(t, got.Reason, c.refusal)
		}
	}
}

func TestStopCheckReportsWhetherLeadershipAndRolesWouldMove(t *testing.T) {
	v, up := sketch("VVVVD")
	v.Leader, v.Roles = fsm.NodeID{1}, []fsm.RoleGrant{{Role: fsm.SchedulerLeader, Owner: fsm.NodeID{2}}, {Role: fsm.ReleaseCoordinator}}
	got := CanStop(v, up, fsm.NodeID{1}, fsm.NodeID{2})
	require.Equal(t, model.Quorum{Voters: 5, Needed: 3, Reachable: 5, Available: 4, CanLose: 1}, got.Before)
	require.True(t, got.After.Holds(), "the drained voter still votes")
	require.False(t, got.Allowed)
	require.True(t, got.LeaderMoves)
	require.Equal(t, []fsm.Role{fsm.SchedulerLeader}, got.RolesMove)
}
