// This file tests hosts that reboot, reconnect, join and leave. It also tests a database that has lost its record of what the hosts run.

package services

import (
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestRebootedHostServesWhileAllDaemonsAreDown(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		version := w.deploy()
		w.Nodes[0].Stop()
		w.Hosts[0].Reboot()
		w.serve(version, w.Hosts...)
		require.NoError(t, w.Nodes[0].Start(daemon.Start{}))
		w.ActiveAbove(role, 0, w.Nodes...)
		w.deploy()
	})
}

func TestHostsCatchUpOnJoiningAndStopWhenUnlabelled(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		old, away := w.deploy(), w.Hosts[2]
		require.Contains(t, w.refusal("/v1/hosts/web3/remove", struct{}{}), "FY-SVC-006")
		away.KillLink()
		w.awaitPresent(2)
		require.Contains(t, w.try(good, model.Refused).Reason, "absent hosts: web3")
		var last model.Rollout
		for range 2 {
			last = w.ends(w.request(model.Deploy, model.RolloutRequest{Version: w.release("before: [true]\n" + good), Absent: new(1)}), model.Live)
			require.Equal(t, model.HostOutcome{Name: "web3", Outcome: "absent"}, last.Receipt.Hosts[2])
		}
		w.serve(old, away)
		stop := w.visit()
		away.StartLink()
		w.serve(last.Version, away)
		stop()
		require.Empty(t, away.Ran(), "a host that catches up runs no before")

		joined := w.StartHost("web4")
		w.label("web4", model.LabelRequest{Add: []string{rollouts.Label}})
		w.serve(last.Version, joined)
		w.label("web4", model.LabelRequest{Remove: []string{"env"}})
		w.Await("web4 has stopped it", func() bool { return joined.Running(production) == nil })
		joined.Stop()
		away.KillLink()
		w.awaitPresent(2)
		w.via.Call(http.MethodPost, "/v1/hosts/web4/remove", nil, nil)
		require.Equal(t, []string{"web3"}, w.ends(w.request(model.Rollback, model.RolloutRequest{}), model.Live).Absent, "an absent host blocks no rollback")
	})
}

func TestShipSkipsAHostThatStopsResponding(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.deploy()
		w.set(func(s *model.Settings) {
			s.Rollout = model.Policy{Absent: 1, Watch: new(model.Duration(5 * time.Second))}
		})
		lost := w.Hosts[0]
		r, resume := w.holdAt(model.Prepare, w.release("before: [true]\n"+good))
		w.Net.Isolate(lost.Address())
		resume()
		require.Equal(t, []string{"web1"}, w.ends(r, model.Live).Absent)
		w.Heal()
		w.serve(r.Version, w.Hosts...)
		require.Empty(t, lost.Ran())
		require.Len(t, w.Hosts[1].Ran(), 1, "the next host has run the migration")

		ci := w.withToken("ci", "--ship", production)
		ci.answered = func(*http.Request) error {
			if h := w.environment().Hosts[0]; h.Watching && h.Version != r.Version {
				ci.answered = nil
				w.Net.Isolate(lost.Address())
			}
			return nil
		}
		ci.exits(0, "left out of the watch, as rollout.absent allows: web1 is absent", w.shipping(good)...)
		w.Heal()
	})
}

// A daemon might read an order before a failover and send it long afterwards. The test simulates that
// by writing an order with an old epoch into the database.
func TestHostRefusesAnOrderWithAStaleEpoch(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		version := w.deploy()
		_, epoch := w.ActiveAbove(role, 0, w.Nodes...)
		require.NoError(t, w.Nodes[0].Actors().Crash("roles/"+role.String()))
		_, epoch = w.ActiveAbove(role, epoch, w.Nodes...)
		w.Await("the hosts know the new epoch", func() bool {
			return w.count(`SELECT count(*) FROM forge.host_reports WHERE (report->'stamp'->>'epoch')::bigint = $1`, uint64(epoch)) == 3
		})
		r, resume := w.holdAt(model.Stage, w.release(good)) // Pause the coordinator, so that it does not overwrite the orders that the test forges below.
		const leave = `BEGIN; SET LOCAL session_replication_role = replica;
			UPDATE forge.host_orders SET wanted = wanted - 'runs' || '{"leave": true}', seq = nextval('forge.order_stamps'), epoch = epoch - (host <> 'web1')::int; COMMIT`
		w.exec(leave)
		w.Await("the same order of this epoch is obeyed", func() bool { return w.Hosts[0].Running(production) == nil })
		<-time.After(2 * time.Second)
		w.serve(version, w.Hosts[1:]...)
		resume()
		w.ends(r, model.Live)
	})
}

func TestHostsKeepTheirRevisionAfterARestoreOfAnOlderDatabase(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		first := w.deploy()
		restore := w.backUp()
		second := w.deploy()
		restore()

		require.Contains(t, w.finds("FY-SVC-022").Evidence, "runs "+second)
		require.Equal(t, first, w.environment().Live.Version)
		for _, action := range []string{"/restart", "/deploy", "/rollback"} {
			require.Contains(t, w.refusal(envPath+action, model.RolloutRequest{}), "which the database lacks", action)
		}
		<-time.After(5 * time.Second)
		w.runOnly(second)
		w.ends(w.request(model.Deploy, model.RolloutRequest{Version: first}), model.Live)
		w.serve(first, w.Hosts...)
		w.Await("no host holds", func() bool { e := w.environment(); return !e.Hosts[0].Holds && e.Hosts[0].Current })
	})
}
