// This file tests that one environment's failure affects no other, and is reported with the environment's name.

package services

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	clustermodel "github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// addEnvironment creates another environment on the same hosts as the test's production environment.
func (w *world) addEnvironment(name string, port int) {
	w.via.Call(http.MethodPost, "/v1/environments", model.Settings{Name: name, Hosts: []string{rollouts.Label}, Listen: fmt.Sprint(":", port)}, nil)
}

func (w *world) deployTo(name, version string) (r model.Rollout) {
	w.via.Call(http.MethodPost, "/v1/environments/"+name+"/deploy", model.RolloutRequest{Version: version}, &r)
	return r
}

func (w *world) failureOf(name string) string {
	var e model.Environment
	w.via.Call(http.MethodGet, "/v1/environments/"+name, nil, &e)
	return e.Failure
}

// row returns the entry of the actor tree whose path ends in suffix, or the zero value.
func (w *world) row(suffix string) (found clustermodel.ActorInfo) {
	for _, n := range w.Nodes {
		for _, row := range n.Actors().Tree() {
			if strings.HasSuffix(row.Path, suffix) {
				found = row
			}
		}
	}
	return found
}

// troubledRows returns doctor's findings about failing actors, one on each line.
func (w *world) troubledRows() (lines string) {
	var report diagnosis.Report
	w.via.Call(http.MethodGet, "/v1/cluster/doctor", nil, &report)
	for _, f := range report.Findings() {
		if f.Code == "FY-CHECK-031" {
			lines += f.Summary + ": " + f.Evidence + "\n"
		}
	}
	return lines
}

// refuseWrites makes PostgreSQL refuse the writes to a table that match a condition, until the returned function is called.
func (w *world) refuseWrites(events, table, condition string) (allow func()) {
	w.exec(`CREATE FUNCTION public.refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'the test refuses this write'; END $$;
		CREATE TRIGGER refuse BEFORE ` + events + ` ON ` + table + ` FOR EACH ROW WHEN (` + condition + `) EXECUTE FUNCTION public.refuse()`)
	return func() { w.exec(`DROP FUNCTION public.refuse CASCADE`) }
}

func TestFailingEnvironmentDoesNotBlockOthers(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const panics, refused, sound, idle = "shop/panics", "shop/refused", "shop/sound", "shop/idle"
		for i, name := range []string{panics, refused, sound, idle} {
			w.addEnvironment(name, 8081+i)
		}
		_, epoch := w.ActiveAbove(role, 0, w.Nodes...)
		version := w.release(good + "\ntasks: {bill: {run: [true], cron: '* * * * *'}}")

		// Insert rows that no coordinator would write: a rollout that reverts without having begun, and a command that runs without a lease.
		w.exec(`SET session_replication_role = replica;
			INSERT INTO forge.rollouts (id, environment, action, project, selector, policy, requested_by, state, progress)
			VALUES (repeat('0', 26), 'shop/panics', 'deploy', 'shop', '{}', '{}', 'test', 'running', '{"phase": "revert"}');
			INSERT INTO forge.commands (id, environment, task, requested_by, state, host)
			VALUES (repeat('0', 26), 'shop/panics', '', 'test', 'running', 'web1');
			RESET session_replication_role`)
		allow := w.refuseWrites("UPDATE", "forge.rollouts", "NEW.environment = 'shop/refused'")
		hanging, resume := w.holdAt(model.Stage, version)
		waiting := w.deployTo(refused, version)

		w.ends(w.deployTo(sound, version), model.Live)
		require.Contains(t, w.failureOf(refused), "the test refuses this write", "the first failure is shown at once")
		<-time.After(75 * time.Second)
		require.Positive(t, w.count(`SELECT count(*) FROM forge.commands WHERE environment = $1 AND state = 'succeeded'`, sound))

		require.Regexp(t, `^rollouts: panic: .*index out of range.*; tasks: panic: .*nil pointer`, w.failureOf(panics))
		require.Regexp(t, `^rollouts: store a step of the rollout: .*the test refuses this write`, w.failureOf(refused))
		require.Equal(t, "rollouts: no progress for more than 1m0s", w.failureOf(production))
		require.Empty(t, w.failureOf(sound))
		found := w.troubledRows()
		require.Regexp(t, `/rollouts/shop/panics keeps failing.*index out of range`, found)
		require.Regexp(t, `/tasks/shop/panics keeps failing.*nil pointer`, found)
		require.Regexp(t, `/rollouts/shop/refused keeps failing.*the test refuses this write`, found)
		require.Contains(t, found, "/rollouts/shop/production has made no progress for 1m")
		require.Equal(t, 4, strings.Count(found, "\n"), found)
		require.Equal(t, "stalled", w.row("/rollouts/"+production).State)
		require.Empty(t, w.row(idle).Path, "an idle environment has no row")
		require.Zero(t, w.row("/rollouts").Restarts+w.row("/tasks").Restarts)
		answer, err := w.via.Client().Get("http://localhost/metrics")
		require.NoError(t, err)
		defer answer.Body.Close()
		metrics, err := io.ReadAll(answer.Body)
		require.NoError(t, err)
		require.Contains(t, string(metrics), `forgeyard_actor_failing{role="DeploymentCoordinator"} 4`)

		t.Log("a restart of the loop neither waits for the worker that hangs nor starts a second one")
		require.NoError(t, w.via.Actors().Crash(w.row("/rollouts").Path))
		w.ends(w.deployTo(sound, w.release(good)), model.Live)
		require.Equal(t, 1, w.row("/rollouts").Restarts)
		require.Equal(t, "stalled", w.row("/rollouts/"+production).State)

		t.Log("each environment goes on once its fault is gone")
		resume()
		allow()
		w.exec(`SET session_replication_role = replica; DELETE FROM forge.rollouts WHERE environment = 'shop/panics';
			DELETE FROM forge.commands WHERE environment = 'shop/panics'; RESET session_replication_role`)
		w.Await("a rollout in flight has a row", func() bool { return w.row("/rollouts/"+production).State == "running" })
		w.ends(hanging, model.Live)
		w.ends(waiting, model.Live)
		w.Await("the failures are gone", func() bool {
			return w.failureOf(panics)+w.failureOf(refused)+w.failureOf(production)+w.row(panics).Path+w.row("/rollouts/"+refused).Path == ""
		})
		require.Empty(t, w.troubledRows())
		_, now := w.ActiveAbove(role, 0, w.Nodes...)
		require.Equal(t, epoch, now)
	})
}

func TestUndecodableRowFailsOnlyItsEnvironment(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const settings, rollout = "shop/bad-settings", "shop/bad-rollout"
		const order, live, domain = "shop/bad-order", "shop/bad-live", "shop/bad-domain"
		for i, name := range []string{settings, rollout, order, live} {
			w.addEnvironment(name, 8081+i)
		}
		version := w.release(good)
		w.ends(w.deployTo(order, version), model.Live)
		w.ends(w.deployTo(live, version), model.Live)
		w.writeSecretKey()
		w.set(func(s *model.Settings) { s.Name, s.Listen, s.Domains = domain, "", []string{"bad.localhost"} })
		w.certificateOf("bad.localhost")
		// Add this domain before corrupting the rows, because no domain can be added while an environment is
		// unreadable. The test later checks that it gets a new certificate after losing this one.
		w.set(func(s *model.Settings) { s.Domains = []string{"sound.localhost"} })
		lost := w.certificateOf("sound.localhost")
		_, epoch := w.ActiveAbove(role, 0, w.Nodes...)
		w.exec(`SET session_replication_role = replica;
			UPDATE forge.environments SET settings = settings || '{"env": 7}' WHERE name = 'shop/bad-settings';
			INSERT INTO forge.rollouts (id, environment, action, project, selector, policy, requested_by, state, progress)
			VALUES (repeat('0', 26), 'shop/bad-rollout', 'deploy', 'shop', '{}', '{}', 'test', 'running', '{"since": "yesterday"}');
			UPDATE forge.host_orders SET wanted = wanted || '{"leave": 7}' WHERE environment = 'shop/bad-order';
			UPDATE forge.rollouts SET restore = '{"to": 7}' WHERE environment = 'shop/bad-live';
			UPDATE forge.issuances SET state = state || '{"refusals": "many"}' WHERE name = 'bad.localhost';
			UPDATE forge.issuances SET state = '{}' WHERE name = 'sound.localhost';
			RESET session_replication_role`)
		// Restart the gateway, so that it rereads the live rollout. Also restart the host's link, so that the
		// gateway resends the desired state of all its environments.
		require.NoError(t, w.via.Actors().Crash("services/host-links"))
		w.Hosts[0].KillLink()
		w.Hosts[0].StartLink()
		w.deploy()
		require.NotEqual(t, lost, w.certificateOf("sound.localhost"))
		<-time.After(75 * time.Second)
		for _, h := range w.Hosts {
			require.Equal(t, []string{version}, h.Running(order), h.Name)
			require.Equal(t, []string{version}, h.Running(live), h.Name)
		}

		found := w.troubledRows()
		require.Regexp(t, `/rollouts/shop/bad-settings keeps failing.*the environment cannot be read`, found)
		require.Regexp(t, `/rollouts/shop/bad-rollout keeps failing.*a rollout cannot be read.*yesterday`, found)
		require.Regexp(t, `/rollouts/shop/bad-order keeps failing.*a host's order cannot be read`, found)
		require.Regexp(t, `/rollouts/shop/bad-live keeps failing.*a rollout cannot be read`, found)
		require.Regexp(t, `/rollouts/shop/bad-domain keeps failing.*a domain cannot be read`, found)
		require.Regexp(t, `services/host-links keeps failing.*shop/bad-live: a rollout cannot be read`, found)
		require.Equal(t, 6, strings.Count(found, "\n"), found)
		_, err := w.via.Ask(t.Context(), http.MethodGet, "/v1/environments/"+settings, nil, nil, nil)
		require.ErrorContains(t, err, settings+": the environment cannot be read")
		var list model.EnvironmentList
		w.via.Call(http.MethodGet, "/v1/environments", nil, &list)
		require.Len(t, list.Environments, 6)
		for _, e := range list.Environments {
			require.Equal(t, e.Name != production, e.Failure != "", e.Name)
		}

		t.Log("each environment goes on once its row is repaired")
		w.addEnvironment(settings, 8081)
		w.exec(`SET session_replication_role = replica; DELETE FROM forge.rollouts WHERE environment = 'shop/bad-rollout';
			UPDATE forge.rollouts SET restore = NULL; UPDATE forge.issuances SET state = state - 'refusals'; RESET session_replication_role`)
		w.Await("the gateway names the order", func() bool {
			return strings.Contains(w.row("services/host-links").LastFailure, order+": a host's order cannot be read")
		})
		w.exec(`SET session_replication_role = replica; UPDATE forge.host_orders SET wanted = wanted - 'leave'; RESET session_replication_role`)
		w.ends(w.deployTo(settings, w.release(good)), model.Live)
		w.Await("the failures are gone", func() bool { return w.failureOf(settings)+w.failureOf(rollout)+w.troubledRows() == "" })
		_, now := w.ActiveAbove(role, 0, w.Nodes...)
		require.Equal(t, epoch, now)
	})
}

func TestFailureToSaveAHostReportBlocksOnlyOneEnvironment(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const refused = "shop/refused"
		w.addEnvironment(refused, 8081)
		allow := w.refuseWrites("INSERT", "forge.host_reports", "NEW.environment = 'shop/refused'")
		waiting := w.deployTo(refused, w.release(good))
		w.Await("the failure reaches the row", func() bool { return w.row("services/host-links").Failures > 0 })
		w.deploy()
		<-time.After(time.Minute)
		require.Regexp(t, `^node-a: services/host-links keeps failing.*reports about shop/refused: .*the test refuses this write`, w.troubledRows())
		w.awaitPresent(3)

		allow()
		w.ends(waiting, model.Live)
		require.Empty(t, w.troubledRows())
	})
}
