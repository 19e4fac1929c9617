// This file makes the coordinator, a host's link or PostgreSQL fail in each phase of a rollout.

package services

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/bubble"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// phases lists the rollout phases at which the tests inject a fault. The fault comes just before the
// coordinator records the phase, while the hosts are still in the previous one.
var phases = []model.Phase{model.Stage, model.Prepare, model.Before, model.Canary, model.Apply, model.Verify, model.Commit, receipt}

func TestRolloutGoesLiveDespiteAFaultInAnyPhase(t *testing.T) {
	sample.Long(t)
	t.Parallel()
	faults := map[string]func(w *world, r model.Rollout, resume func()){
		"coordinator killed":  func(w *world, r model.Rollout, resume func()) { w.loseCoordinator("killed", r, resume) },
		"coordinator cut off": func(w *world, r model.Rollout, resume func()) { w.loseCoordinator("cut off", r, resume) },
		"coordinator paused":  func(w *world, r model.Rollout, resume func()) { w.loseCoordinator("paused", r, resume) },
		"link killed": func(w *world, _ model.Rollout, resume func()) {
			w.Hosts[0].KillLink()
			resume()
			<-time.After(2 * time.Second)
			w.Hosts[0].StartLink()
		},
		"database crashed": func(w *world, _ model.Rollout, resume func()) {
			admit := w.refuseDatabase()
			resume()
			<-time.After(3 * time.Second)
			admit()
		},
	}
	for _, name := range sample.Of(slices.Sorted(maps.Keys(faults))...) {
		t.Run(name, func(t *testing.T) {
			fault := faults[name]
			daemons := 1
			if name[0] == 'c' {
				daemons = 3
			}
			inWorld(t, daemons, func(t *testing.T, w *world) {
				w.deploy()
				stop := w.visit()
				for _, phase := range phases {
					t.Log(phase)
					w.awaitHealthy()
					version := w.release("before: [true]\n" + good)
					r, resume := w.holdAt(phase, version)
					fault(w, r, resume)
					require.Len(t, w.ends(r, model.Live).Receipt.Hosts, 3)
					w.serve(version, w.Hosts...)
					ran := slices.Concat(w.Hosts[0].Ran(), w.Hosts[1].Ran(), w.Hosts[2].Ran())
					require.Equal(t, 1, len(ran)-len(slices.DeleteFunc(ran, func(c string) bool { return c == "before "+production+" "+version })))
				}
				stop()
				require.Equal(t, len(phases)+1, w.count(`SELECT count(*) FROM forge.rollouts`))
			})
		})
	}
}

// `make test` skips TestRolloutGoesLiveDespiteAFaultInAnyPhase, so this test covers one of its cases.
func TestRolloutGetsOneReceiptDespiteACoordinatorFailover(t *testing.T) {
	inWorld(t, 3, func(t *testing.T, w *world) {
		w.awaitHealthy()
		version := w.release(good)
		r, resume := w.holdAt(receipt, version)
		w.loseCoordinator("paused", r, resume)
		w.serve(version, w.Hosts...)
		require.Equal(t, 1, w.count(`SELECT count(*) FROM forge.rollout_receipts`))
	})
}

func (w *world) awaitHealthy() {
	for _, n := range w.Nodes {
		n.Await("all are healthy", func(s health.ClusterStatus) bool {
			return s.Quorum.VotersHealthy == len(w.Nodes) && s.Roles.Active == 3 && s.Headline == health.Healthy
		})
	}
	w.awaitPresent(3)
}

// loseCoordinator injects the named fault into the daemon that owns the coordinator role, so that the role
// moves. If the fault is a pause, the daemon resumes only after the new owner has finished the rollout r.
func (w *world) loseCoordinator(fault string, r model.Rollout, resume func()) {
	owner, epoch := w.ActiveAbove(role, 0, w.Nodes...)
	others := slices.DeleteFunc(slices.Clone(w.Nodes), func(n *bubble.Node) bool { return n == owner })
	w.via = others[0]
	if fault == "killed" {
		owner.Kill()
		resume()
	} else {
		w.Isolate(owner)
	}
	w.ActiveAbove(role, epoch, others...)
	if fault == "cut off" {
		resume()
	}
	ended := w.ends(r, model.Live)
	if fault == "paused" {
		require.Greater(w.t, ended.Receipt.Epoch, uint64(epoch))
		resume()
	}
	w.Heal()
	if fault != "killed" && owner.Ended() != "" { // The daemon may have exited by itself, because its role did not stop in time.
		owner.Kill()
	}
	if !owner.Running() {
		require.NoError(w.t, owner.Start(daemon.Start{}))
	}
}

// A partitioned host reverts the rollout when its own timer expires. The rollout must therefore fail, instead of going live on the other hosts.
func TestRolloutFailsIfAHostIsPartitionedBeforeItCommits(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		old, lost := w.deploy(), w.Hosts[2]
		stop := w.visit()
		r, resume := w.holdAt(model.Commit, w.release(good))
		require.Len(t, lost.Running(production), 2)
		w.Net.Isolate(lost.Address())
		resume()
		r = w.ends(r, model.Failed)
		require.Equal(t, model.HostOutcome{Name: "web3", Outcome: "unconfirmed"}, r.Receipt.Hosts[2])
		require.Equal(t, "reverted", r.Receipt.Hosts[0].Outcome)
		w.runOnly(old)
		stop()
	})
}

func TestRolloutGoesLiveIfAHostIsPartitionedAfterItCommits(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		old, lost := w.deploy(), w.Hosts[2]
		r, resume := w.holdAt(receipt, w.release(good))
		w.Net.Isolate(lost.Address())
		resume()
		w.ends(r, model.Live)
		w.serve(r.Version, w.Hosts[:2]...)
		require.Contains(t, w.finds("FY-SVC-023").Evidence, "web3")
		require.Equal(t, []string{old, r.Version}, lost.Running(production), "its token no longer expires")
		lost.Reboot()
		w.serve(old, lost)
		w.Heal()
		w.serve(r.Version, lost)
	})
}
