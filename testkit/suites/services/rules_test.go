// This file has regression tests for the rules that badday_test.go checks under random faults, and for the rule that `before` never runs twice at once.

package services

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// latest waits until the newest rollout is for the given version, and returns that rollout.
func (w *world) latest(version string) model.Rollout {
	w.t.Helper()
	var l model.RolloutList
	w.Await("a rollout of "+version, func() bool {
		l = model.RolloutList{}
		w.via.Call(http.MethodGet, envPath+"/rollouts", nil, &l)
		return len(l.Rollouts) > 0 && l.Rollouts[0].Version == version
	})
	return l.Rollouts[0]
}

func (w *world) plan(query string) (plan model.Plan) {
	w.via.Call(http.MethodGet, envPath+"/plan?"+query, nil, &plan)
	return plan
}

func behind(r model.Rollout) (hosts []string) {
	for _, h := range r.Hosts {
		if !h.Current {
			hosts = append(hosts, h.Name)
		}
	}
	return hosts
}

func TestRollbackIsNotBlockedByOtherRolloutsOrHungHosts(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.follow(func(s *model.Settings) { s.Rollout.Watch = new(model.Duration(time.Minute)) })
		first, second := w.deploy(), w.deploy()

		t.Log("the watch outlasts a reverted candidate, and a push that waits for a hung host")
		w.serve(second, w.Hosts...)
		w.try(answers500, model.Live)
		w.try(crashes, model.Reverted)
		hung := w.Hosts[0]
		hung.HangKeeper(true)
		w.awaitPresent(2)
		waiting := w.latest(w.push(good))
		w.Await("it is rolled back", func() bool { load(w.Hosts[2]); return w.environment().Live.Action == model.Rollback })
		w.serve(second, w.Hosts[1:]...)
		w.ends(waiting, model.Superseded)

		t.Log("a rollback by hand does not wait for that host, nor for one that cannot write")
		state := filepath.Join(w.Hosts[1].Dir(), "environments", production, "state.json")
		require.NoError(t, os.Remove(state))
		require.NoError(t, os.MkdirAll(filepath.Join(state, "full"), 0o700))
		w.Hosts[1].FillDisk(true)
		require.Empty(t, w.plan("rollback=true&version="+first).Problems)
		back := w.request(model.Rollback, model.RolloutRequest{Version: first})
		w.serve(first, w.Hosts[1:]...)
		w.Await("only the hung host is named", func() bool { return slices.Equal([]string{"web1"}, behind(w.ends(back, model.Live))) })
		require.Contains(t, w.finds("FY-SVC-026").Evidence, "web2: the host cannot store its state")
		require.Contains(t, w.finds("FY-SVC-025").Evidence, "a manual rollback stays in effect")
		require.False(t, w.environment().Live.Undone)

		stop := w.ends(w.request(model.Stop, model.RolloutRequest{}), model.Live)
		require.Contains(t, behind(stop), "web1")
		hung.HangKeeper(false)
		w.runOnly()
	})
}

func TestBeforeHookNeverRunsConcurrentlyWithItself(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		defer w.watchBefores()()
		old, runner := w.deploy(), w.Hosts[0]
		w.deploy()
		migrate := func(service string) model.Rollout {
			r := w.request(model.Deploy, model.RolloutRequest{Version: w.release(service)})
			w.Await("before runs", func() bool { return runner.RunsBefore(production) })
			return r
		}

		t.Log("a rollback switches at once, and lets it finish")
		r, began := migrate(migrates), time.Now()
		w.request(model.Rollback, model.RolloutRequest{})
		w.serve(old, w.Hosts...)
		require.True(t, runner.RunsBefore(production))
		require.Contains(t, w.environment().Latest.Reason, "it waits for the `before` command to finish on web1, until 20")
		require.Contains(t, w.ends(r, model.Reverted).Reason, "aborted by the rollback")
		require.Greater(t, time.Since(began), 5*time.Second)

		t.Log("an abort stops it, and ends only after it")
		r = migrate("before: [true, take=1h, ignore-sigterm]\ndrain: 3s\nrun: [serve]")
		w.via.Call(http.MethodPost, "/v1/rollouts/"+r.ID+"/abort", nil, nil)
		r = w.ends(r, model.Reverted)
		require.False(t, runner.RunsBefore(production))
		require.Equal(t, model.Prepared, r.Reached(r.Hosts[0]))

		t.Log("the next one waits out the lease of a host that is cut off")
		r = migrate("before: [true, take=1h, ignore-sigterm]\ntimeout: 20s\ndrain: 20s\nrun: [serve]")
		w.Net.Isolate(runner.Address())
		w.awaitPresent(2)
		next := w.request(model.Deploy, model.RolloutRequest{Version: w.release(migrates), Absent: new(1)})
		within(2*time.Minute, func() bool { return w.Hosts[1].Ran() != nil }) // Poll the simulated host, because polling the API for that long would be slow.
		w.ends(r, model.Failed)
		w.ends(next, model.Live)
		require.Equal(t, []string{"before " + production + " " + next.Version}, w.Hosts[1].Ran())
	})
}

func TestEnvironmentConvergesOnItsChannelsVersion(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.set(func(s *model.Settings) { s.Follow = "shop/stabel" })
		require.Contains(t, w.environment().Behind, "shop/stabel does not exist")
		w.follow(func(*model.Settings) {})
		const quick = "before: [true]\n" + good
		first := w.push(quick)
		w.serve(first, w.Hosts...)

		t.Log("a reboot fails a rollout, which is tried again")
		second := w.push("run: [serve]\nhealth: {steady: 3s}")
		w.Await("web2 starts it", func() bool { return slices.Contains(w.Hosts[1].Running(production), second) })
		w.Hosts[1].Reboot()
		w.serve(second, w.Hosts...)
		require.Equal(t, 1, w.count(`SELECT count(*) FROM forge.rollouts WHERE state = 'reverted'`))

		t.Log("a channel's rollback runs no before")
		w.via.Call(http.MethodPost, "/v1/channels/shop/stable/rollback", struct{}{}, nil)
		require.Equal(t, model.Rollback, w.ends(w.latest(first), model.Live).Action)
		w.serve(first, w.Hosts...)
		require.Len(t, w.Hosts[0].Ran(), 1)

		t.Log("a rolled-back commit stays away under a new version")
		w.exec(`CREATE OR REPLACE FUNCTION forge.release_commit(p_project text, p_version text) RETURNS text LANGUAGE sql RETURN CASE WHEN p_version IN ('1.0.2', '1.0.3') THEN 'c0ffee' END`)
		require.Contains(t, w.ends(w.latest(w.push(good)), model.Refused).Reason, "the same commit as "+second)
		require.Contains(t, w.environment().Behind, "the same commit")

		t.Log("an environment that is made again follows")
		w.ends(w.request(model.Stop, model.RolloutRequest{}), model.Live)
		w.via.Call(http.MethodPost, envPath+"/delete", nil, nil)
		w.Await("the hosts have forgotten it", func() bool {
			_, err := os.Stat(filepath.Join(w.Hosts[0].Dir(), "environments", production))
			return err != nil && w.count(`SELECT count(*) FROM forge.host_orders`) == 0
		})
		w.follow(func(*model.Settings) {})
		w.serve("1.0.3", w.Hosts...)

		t.Log("after a restore, the operator's choice holds")
		restore := w.backUp()
		newest := w.push(good)
		w.serve(newest, w.Hosts...)
		w.deploy()
		restore()
		w.finds("FY-SVC-022")
		w.ends(w.request(model.Deploy, model.RolloutRequest{Version: first}), model.Live)
		<-time.After(8 * time.Second)
		w.runOnly(first)
		require.Contains(t, w.environment().Behind, "has "+newest+", but a manual deploy stays in effect")
		w.serve(w.push(good), w.Hosts...)
	})
}

func TestDaemonServesPlansAndLogsAndPrunesOldRollouts(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		crashed := w.try(crashes, model.Reverted)
		<-time.After(2 * time.Second)
		var logs model.Logs
		w.via.Call(http.MethodGet, envPath+"/logs", nil, &logs)
		require.Contains(t, logs.Hosts[0].Text, "exit status 1")

		live := w.deploy()
		w.via.Call(http.MethodPost, "/v1/environments", model.Settings{Name: "shop/other", Hosts: w.environment().Settings.Hosts, Listen: "10.0.0.9:8080"}, nil)
		w.Hosts[0].SetSecret("shop/other", "TOKEN", "sesame")
		w.Hosts[1].SetSecret("shop/other", "TOKEN", "sesame")
		var plan model.Plan
		w.via.Call(http.MethodGet, "/v1/environments/shop/other/plan?version="+w.release("secrets: [TOKEN]\n"+good), nil, &plan)
		require.Len(t, plan.Problems, 2)
		require.Contains(t, plan.Problems[0], "shop/production has the port :8080 on web1, web2, web3")
		require.Regexp(t, "web3.*TOKEN", plan.Problems[1])

		w.exec(`BEGIN; SET LOCAL session_replication_role = replica;
			INSERT INTO forge.rollouts (id, environment, action, project, selector, policy, requested_by, state, finished_at)
			SELECT lpad(n::text, 26, '0'), 'shop/production', 'deploy', 'shop', '{}', '{}', 'test', 'refused', coordination.clock() FROM generate_series(1, 60) n;
			UPDATE forge.rollouts SET finished_at = finished_at - interval '1 year'; COMMIT`)
		require.True(t, within(2*time.Minute, func() bool { return w.count(`SELECT count(*) FROM forge.rollouts`) == 51 }), "the newest 50 stay, and the live one")
		require.Equal(t, live, w.environment().Live.Version)
		require.Contains(t, w.ends(crashed, model.Reverted).Receipt.Reason, "exit status 1")
	})
}
