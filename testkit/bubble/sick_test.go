// This file tests that the fleet stays available with slow disks, hung disks, pauses and one daemon that is much slower than the others.

package bubble

import (
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestDeadLeaderIsReplacedOnSlowDisks(t *testing.T) {
	sample.Long(t)
	type scenario struct {
		name   string
		fsync  time.Duration
		before time.Duration // how long the disks have been slow
		silent bool
	}
	for _, c := range sample.Of(
		scenario{"150ms just now", 150 * time.Millisecond, 0, true},
		scenario{"150ms", 150 * time.Millisecond, 10 * time.Second, false},
		scenario{"500ms just now", 500 * time.Millisecond, 0, false},
		scenario{"500ms", 500 * time.Millisecond, 10 * time.Second, true},
	) {
		t.Run(c.name, func(t *testing.T) {
			rough(t, func(t *testing.T, f *roughFleet) {
				old := f.Leader()
				f.slowDisks(c.fsync)
				f.pass(c.before)
				f.Net.LoseRefusals(c.silent)
				died := time.Now()
				old.Kill()
				f.runJob(f.except(old)[0])
				t.Logf("work resumed after %s", time.Since(died))
				require.Greater(t, time.Since(died), 10*c.fsync, "the disks were not slow")
				require.Less(t, time.Since(died), 90*time.Second)
			})
		})
	}
}

func TestVoterWithAHungDiskDoesNotCountAsHealthy(t *testing.T) {
	sample.Long(t)
	rough(t, func(t *testing.T, f *roughFleet) {
		leader := f.Leader()
		hung := f.except(leader)[0]
		require.True(t, leader.canStop(leader).Allowed)
		f.of(hung).fsync.set(hangs)
		f.pass(8 * time.Second)

		for _, n := range f.Nodes {
			s := n.Status()
			require.Equal(t, health.Degraded, s.Headline, n.Name)
			require.Zero(t, s.Quorum.CanLose, n.Name)
			require.Equal(t, hung.Name, findingOf(s, health.CodeDiskFault).Subject, n.Name)
			require.Contains(t, n.canStop(leader).Reason, hung.Name+" is unreachable or cannot store a vote", n.Name)
			require.True(t, n.canStop(hung).Allowed, n.Name)
		}
		require.ErrorContains(t, leader.command("drain", model.MemberRequest{Node: leader.Name}, nil),
			"cannot store a vote")
		require.ErrorContains(t, leader.command("transfer-leader", model.MemberRequest{Node: hung.Name}, nil),
			"has not finished")

		f.of(hung).fsync.set(0)
		f.awaitHealthy()
		require.True(t, leader.canStop(leader).Allowed)
	})
}

func TestIdleLeaderWithAHungDiskIsReplaced(t *testing.T) {
	sample.Long(t)
	rough(t, func(t *testing.T, f *roughFleet) {
		old, epoch := f.Leader(), f.epoch()
		hung := time.Now()
		f.of(old).fsync.set(hangs)
		owner, _ := f.ActiveAbove(fsm.SchedulerLeader, epoch, f.except(old)...)
		require.Less(t, time.Since(hung), 10*time.Second)
		f.runJob(owner)
	})
}

func TestLeaderWithAHungDiskStaysIfNoSuccessorCanBeElected(t *testing.T) {
	sample.Long(t)
	rough(t, func(t *testing.T, f *roughFleet) {
		leader, epoch := f.Leader(), f.epoch()
		f.except(leader)[0].Kill()
		f.of(leader).fsync.set(hangs)
		f.pass(45 * time.Second)
		require.Equal(t, leader.Name, findingOf(leader.Status(), health.CodeDiskFault).Subject)
		require.Equal(t, epoch, f.epoch())
		f.runJob(leader)
	})
}

func TestShortPausesOfTheLeaderCauseNoFailover(t *testing.T) {
	sample.Long(t)
	rough(t, func(t *testing.T, f *roughFleet) {
		leader, epoch := f.Leader(), f.epoch()
		for range 10 {
			f.Net.Hold(leader.Address(), 350*time.Millisecond)
			f.pass(1030 * time.Millisecond)
		}
		require.Positive(t, f.Net.Stats().Slowed)
		require.Equal(t, epoch, f.epoch())
		require.Zero(t, findingOf(leader.Status(), health.CodePatient))
	})
}

func TestTimeoutsGrowWhileLeadersKeepPausing(t *testing.T) {
	sample.Long(t)
	rough(t, func(t *testing.T, f *roughFleet) {
		pause := func(times int) {
			for range times {
				f.Net.Hold(f.Leader().Address(), 700*time.Millisecond)
				f.pass(5 * time.Second)
			}
		}
		calm := f.epoch()
		pause(6)
		patient := f.epoch()
		require.Greater(t, patient, calm, "the first pauses have restarted the roles")
		pause(6)
		require.Equal(t, patient, f.epoch())
		for _, n := range f.Nodes {
			require.Contains(t, findingOf(n.Status(), health.CodePatient).Evidence, "a leader may now be silent for 2s")
		}

		// When the leader is isolated, its successor raises the fence in the database. The old leader must not
		// conclude from this that the database is ahead of Raft.
		old := f.Leader()
		f.Isolate(old)
		owner, _ := f.ActiveAbove(fsm.SchedulerLeader, patient, f.except(old)...)
		f.runJob(owner)
		f.Heal()
		f.awaitHealthy()
	})
}

func TestRolesMoveAwayFromADaemonThatIsSlowerThanTheOthers(t *testing.T) {
	sample.Long(t)
	type scenario struct {
		measure string
		slow    func(f *roughFleet, n *Node, by time.Duration)
	}
	for _, c := range sample.Of(
		scenario{"an fsync", func(f *roughFleet, n *Node, by time.Duration) { f.of(n).fsync.set(by) }},
		scenario{"a write to PostgreSQL", func(f *roughFleet, n *Node, by time.Duration) { f.of(n).postgres.set(by) }},
		scenario{"a round trip", func(f *roughFleet, n *Node, by time.Duration) { f.Starve(n, by/5) }},
	) {
		t.Run(c.measure, func(t *testing.T) {
			rough(t, func(t *testing.T, f *roughFleet) {
				sick, epoch := f.Leader(), f.epoch()
				c.slow(f, sick, 300*time.Millisecond)
				f.pass(25 * time.Second)
				require.Equal(t, epoch, f.epoch(), "nothing moves within half a minute")
				f.pass(20 * time.Second)

				s := f.except(sick)[0].Status()
				require.NotEqual(t, sick.ID, s.Leader.Node)
				require.False(t, slices.ContainsFunc(s.RoleRows, func(r health.RoleRow) bool { return r.Owner == sick.ID }))
				require.Equal(t, s.Roles.Runnable, s.Roles.Active)
				require.Equal(t, 1, s.Quorum.CanLose, "the sick daemon keeps its vote")
				require.Equal(t, sick.Name, findingOf(s, health.CodeSick).Subject)
				require.Contains(t, findingOf(s, health.CodeSick).Evidence, c.measure)
				_, err := sick.Ask(t.Context(), http.MethodGet, "/v1/runs", http.Header{access.AlternativeHeader: {"true"}}, nil, nil)
				require.ErrorContains(t, err, access.ErrSick.Code, "a client with another daemon to try is sent on")
				sick.Call(http.MethodGet, "/v1/runs", nil, nil)

				moved := f.epoch()
				c.slow(f, sick, 0)
				f.awaitHealthy()
				f.pass(5 * time.Second)
				require.Equal(t, moved, f.epoch(), "nothing moves back")
			})
		})
	}
}

func TestSlowDaemonIsDetectedDespiteLatencySpikesOnOthers(t *testing.T) {
	sample.Long(t)
	rough(t, func(t *testing.T, f *roughFleet) {
		sick := f.Leader()
		f.of(sick).postgres.set(200 * time.Millisecond)
		for range 3 {
			for _, peak := range []struct{ delay, lasts time.Duration }{{100 * time.Millisecond, 5 * time.Second}, {0, 10 * time.Second}} {
				for _, n := range f.except(sick) {
					f.of(n).postgres.set(peak.delay)
				}
				f.pass(peak.lasts)
			}
		}
		s := f.except(sick)[0].Status()
		require.Equal(t, sick.Name, findingOf(s, health.CodeSick).Subject)
		require.NotEqual(t, sick.ID, s.Leader.Node)
	})
}

func TestWorkMovesOffTheDaemonThatLosesPackets(t *testing.T) {
	sample.Long(t)
	rough(t, func(t *testing.T, f *roughFleet) {
		sick := f.Leader()
		f.Net.LossAt(sick.Address(), 0.15)
		f.pass(time.Minute)
		require.Positive(t, f.Net.Stats().Dropped)

		s := f.except(sick)[0].Status()
		require.Equal(t, sick.Name, findingOf(s, health.CodeSick).Subject)
		require.Regexp(t, `loses [12]\d % of its packets`, findingOf(s, health.CodeSick).Evidence)
		require.NotEqual(t, sick.ID, s.Leader.Node)
		require.False(t, slices.ContainsFunc(s.RoleRows, func(r health.RoleRow) bool { return r.Owner == sick.ID }))

		f.Net.LossAt(sick.Address(), 0)
		f.pass(30 * time.Second)
		require.Zero(t, findingOf(f.Leader().Status(), health.CodeSick))
	})
}

func TestNoRoleIsReassignedIfAllDaemonsAreEquallySlow(t *testing.T) {
	sample.Long(t)
	rough(t, func(t *testing.T, f *roughFleet) {
		epoch := f.epoch()
		f.slowDisks(400 * time.Millisecond)
		f.Net.Delay(55*time.Millisecond, 65*time.Millisecond)
		for range sample.Count(1, 10) {
			f.pass(time.Minute)
			f.runJob(f.Leader())
			require.Equal(t, health.Healthy, f.Leader().Status().Headline)
		}
		require.Positive(t, f.Leader().Coordination().View().Condition.Grace, "the disks were not slow")
		require.Equal(t, epoch, f.epoch())
	})
}
