// This file makes every kind of actor panic at random messages while roles are granted and revoked.

package actorchaos

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/record"
)

// suite is this test suite's name in the counts of killed actors.
const suite = "actors"

// victim is a kind of actor that the test kills.
type victim struct {
	name   string
	prefix string // the prefix of the actor's path in the actor tree
	depth  int    // number of segments in its path
	// spacing is the pause between two kills. Some kinds of actor need it, because the process exits if they exhaust their restart budget.
	spacing time.Duration
	kill    func(*node, fsm.Role) bool
}

// victims lists the kinds of actor to crash. It omits the root actor, which has its own test.
func victims() []victim {
	at := func(path func(*node, fsm.Role) string) func(*node, fsm.Role) bool {
		return func(n *node, role fsm.Role) bool { return n.system.Crash(path(n, role)) == nil }
	}
	fixed := func(path string) func(*node, fsm.Role) bool {
		return at(func(*node, fsm.Role) string { return path })
	}
	const withinBudget = 3400 * time.Millisecond // Pausing this long between kills keeps them within the restart budget of 3 in any 10 s.
	return []victim{
		{"coordination supervisor", "coordination", 1, withinBudget, fixed("coordination")},
		{"watcher", "watcher", 1, withinBudget, fixed("watcher")},
		{"leader supervisor", "leader", 1, withinBudget, fixed("leader")},
		{"coordination leader", "leader/", 2, 0, at(func(n *node, _ fsm.Role) string { return n.leaderPath() })},
		{"role supervisor", "roles/", 2, 0, at(func(_ *node, role fsm.Role) string { return "roles/" + role.String() })},
		{"role actor", "roles/", 3, 0, at(func(n *node, role fsm.Role) string {
			return fmt.Sprintf("roles/%s/%d", role, n.grant(role).Epoch)
		})},
		{"loop", "roles/", 4, 0, func(n *node, role fsm.Role) bool { return n.roles[role].breakLoop() }},
	}
}

func (n *node) leaderPath() string {
	for _, i := range n.system.Tree() {
		if strings.HasPrefix(i.Path, "leader/") {
			return i.Path
		}
	}
	return "leader/none"
}

// disturb triggers a random event for the role, such as losing its grant, so that the actors have messages to handle.
func (n *node) disturb(role fsm.Role) {
	g := n.roles[role].held()
	switch n.rng.IntN(6) {
	case 0:
		n.vacate(role)
	case 1:
		g.Lost(cluster.ErrFenced)
	case 2:
		g.Lost(errLostReply)
	case 3:
		n.backend.lose()
		n.settle(600 * time.Millisecond)
		n.backend.regain()
	case 4:
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_ = n.system.Do(ctx, role, func(context.Context, cluster.RoleGuard) error { panic("the work breaks") })
	}
}

var errLostReply = &cluster.Error{Kind: cluster.TransportFailure, Code: "FY-TEST-002", Message: "the reply is lost", OutcomeUnknown: true}

// Whichever actor is killed and however often, all roles recover by themselves under higher epochs. The loops of two
// epochs never overlap, and the process keeps running.
func TestRolesRecoverWhicheverActorIsKilled(t *testing.T) {
	counts := record.Begin(t, suite)
	rounds, seed := chaosRounds(t), chaosSeed(t)
	for _, v := range victims() {
		t.Run(v.name, func(t *testing.T) {
			killed := 0
			inBubble(t, seed, actors.Budget{}, func(t *testing.T, n *node) {
				n.allActive()
				for tries := 0; n.panics.count(v.prefix, v.depth) < rounds; tries++ {
					require.Less(t, tries, 200*rounds, "the victim could not be killed often enough")
					role := fsm.Roles()[n.rng.IntN(len(fsm.Roles()))]
					n.random(400 * time.Millisecond)
					n.disturb(fsm.Roles()[n.rng.IntN(len(fsm.Roles()))])
					n.random(20 * time.Millisecond)
					if v.kill(n, role) {
						n.settle(v.spacing)
					}
				}
				n.allActive()
				require.Empty(t, n.exits.all(), "%v", n.exits.why)
				killed = n.panics.count(v.prefix, v.depth)
			})
			counts.Add(v.name+" killed", killed) // Count the kills only after the checks of inBubble have passed.
		})
	}
}

// If the root actor dies, the process exits exactly once, so that another node can take over the roles that this one no longer controls.
func TestDeathOfTheRootActorStopsTheProcess(t *testing.T) {
	counts := record.Begin(t, suite)
	rounds, seed := chaosRounds(t), chaosSeed(t)
	for round := range rounds {
		inBubble(t, seed+uint64(round), actors.Budget{}, func(t *testing.T, n *node) {
			n.allActive()
			n.random(time.Second)
			n.disturb(fsm.SchedulerLeader)
			require.NoError(t, n.system.Crash("root"))
			n.random(time.Second)
			require.Equal(t, []int{actors.ExitRootDied}, n.exits.all())
			require.Equal(t, 1, n.panics.count("root", 1))
			// A real process takes a moment to exit, so the root actor could crash again meanwhile. That must not trigger a second exit.
			_ = n.system.Crash("root")
			n.random(time.Second)
			require.Equal(t, []int{actors.ExitRootDied}, n.exits.all(), "the process is told to end once")
		})
	}
	counts.Add("root killed", rounds)
}

// A daemon cannot control its roles without three actors: the watcher, the leader supervisor and their
// parent. If any of them exceeds its restart limit, the daemon must call its exit function exactly once.
func TestProcessExitsWhenASupervisorExhaustsItsRestarts(t *testing.T) {
	seed := chaosSeed(t)
	for _, path := range []string{"coordination", "watcher", "leader"} {
		t.Run(path, func(t *testing.T) {
			inBubble(t, seed, actors.Budget{}, func(t *testing.T, n *node) {
				n.allActive()
				for tries := 0; len(n.exits.all()) == 0; tries++ {
					require.Less(t, tries, 1000)
					_ = n.system.Crash(path) // The error is ignored, because the actor may be restarting.
					n.random(30 * time.Millisecond)
				}
				n.random(time.Second)
				require.Equal(t, []int{actors.ExitRootDied}, n.exits.all())
				require.Contains(t, n.exits.why[0], "more than 3 times in 10s")
			})
		})
	}
}

// A daemon gives up a role that has exhausted its restart budget, and the status shows the reason. The
// other roles continue, and the role recovers later.
func TestRoleIsReleasedWhenItExhaustsItsRestarts(t *testing.T) {
	seed := chaosSeed(t)
	budgets := []actors.Budget{{}, {Restarts: 1, Window: 30 * time.Second}}
	for _, v := range victims()[4:] {
		for _, budget := range budgets {
			t.Run(fmt.Sprintf("%s %d in %s", v.name, budget.Restarts, budget.Window), func(t *testing.T) {
				inBubble(t, seed, budget, func(t *testing.T, n *node) { n.exhaust(v, budget) })
			})
		}
	}
}

func (n *node) exhaust(v victim, budget actors.Budget) {
	n.t.Helper()
	allowed := budget.Restarts
	if allowed == 0 {
		allowed = 3
	}
	role := fsm.SchedulerLeader
	n.allActive()
	others := map[fsm.Role]fsm.Epoch{}
	for _, r := range fsm.Roles()[1:] {
		others[r] = n.grant(r).Epoch
	}
	for range allowed {
		n.eventually("killed", func() bool { return v.kill(n, role) })
		n.settle(50 * time.Millisecond)
		n.active(role)
		_, released := n.backend.View().Release(role)
		require.False(n.t, released, "within the budget nothing is given up")
	}
	n.planner.hold(true)
	n.eventually("killed", func() bool { return v.kill(n, role) })
	n.eventually("given up", func() bool { return n.grant(role).Vacant() })
	release, _ := n.backend.View().Release(role)
	require.Equal(n.t, actors.CodeBudgetSpent, release.Code)
	require.Contains(n.t, release.Reason, fmt.Sprintf("more than %d times", allowed))
	row := n.row(role)
	require.Contains(n.t, row.Why, actors.CodeBudgetSpent)
	require.Contains(n.t, row.Why, release.Reason)
	for r, epoch := range others {
		require.Equal(n.t, epoch, n.active(r), "%s was touched", r)
	}
	n.planner.hold(false)
	n.active(role)
	require.Empty(n.t, n.exits.all())
}
