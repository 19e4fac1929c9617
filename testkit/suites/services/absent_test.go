// This file tests hosts that freeze, die or return at a bad moment.

package services

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestFrozenProcessIsReportedAndRestarted(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		version, frozen := w.try("run: [serve]\nhealth: {http: /up}\ndrain: 1s", model.Live).Version, w.Hosts[1]
		w.serve(version, w.Hosts...)
		<-time.After(10 * time.Second)
		frozen.Freeze(production)
		visited := make(chan struct{})
		go func() { defer close(visited); frozen.Request(production) }()
		<-time.After(15 * time.Second)
		require.False(t, w.environment().Hosts[1].Healthy)
		require.Contains(t, w.hears(release.ServiceFailing)[release.ServiceFailing].Cause, "web2: 1.0.1: the process has missed 2 health checks and answered no visitor")
		<-visited
		w.serve(version, frozen)
	})
}

func TestOutdatedHostBootsTheOldVersionOnlyIfTheNewOneFails(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.deploy()
		away := w.Hosts[2]
		deployWithout := func(service string) string {
			away.Stop()
			w.awaitPresent(2)
			defer away.Reboot()
			return w.ends(w.request(model.Deploy, model.RolloutRequest{Version: w.release(service), Absent: new(1)}), model.Live).Version
		}
		slow := deployWithout("run: [serve, take=12s, only-on=web3]\nhealth: {http: /up}\ndrain: 1s")
		w.Await("web3 serves", func() bool {
			require.Subset(t, []string{slow}, away.Running(production))
			return w.environment().Hosts[2].Current
		})
		deployWithout("run: [serve, never-healthy, only-on=web3]" + probed)
		w.serve(slow, away)
	})
}

func TestHostCatchesUpAfterTheRolloutWatchSkipsIt(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.gate()
		w.promotionEnds(w.pushToGate(good), release.Published)
		settings := w.environment().Settings
		settings.Rollout.Absent = 1
		w.via.Call(http.MethodPost, "/v1/environments", settings, nil)
		p, cut := w.pushToGate(good), w.Hosts[1]
		w.Net.Isolate(cut.Address())
		require.True(t, cut.KillProcess(production, p.Version))
		w.Await("the host switches back", func() bool { version := answer(cut); return version != p.Version && version != "" })
		w.promotionEnds(p, release.Published)
		live := w.environment().Live
		require.Equal(t, []string{"web2"}, live.Absent)

		w.Heal()
		w.serve(p.Version, w.Hosts...)
		w.Await("the host has caught up", func() bool { h := w.environment().Hosts[1]; return h.Current && h.Rejected == "" })
		require.Equal(t, live.ID, w.environment().Live.ID)
		require.Zero(t, w.count(`SELECT count(*) FROM forge.watch_failures`))
	})
}

func TestFleetContinuesWithoutAHostThatDies(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.deploy()
		service := "before: [true]\ntasks: {invoices: [true, take=1h]}\nrun: [serve, take=2s]" + probed
		r, second := w.request(model.Deploy, model.RolloutRequest{Version: w.release(service), Absent: new(1)}), w.Hosts[1]
		w.Await("the second host starts", func() bool { return slices.Contains(second.Running(production), r.Version) })
		second.KillLink()
		second.KillKeeper()
		require.Equal(t, []string{"web2"}, w.ends(r, model.Live).Absent)
		require.Empty(t, slices.Concat(w.Hosts[1].Ran(), w.Hosts[2].Ran()), "the migration has run once")
		second.Reboot()
		w.serve(r.Version, w.Hosts...)

		t.Log("an exec moves from a host that has just died")
		var task model.Command
		w.via.Call(http.MethodPost, envPath+"/tasks/invoices/run", struct{}{}, &task)
		w.Await("the task runs", func() bool {
			w.via.Call(http.MethodGet, envPath+"/commands/"+task.ID, nil, &task)
			return task.State == model.CommandRunning
		})
		lost := w.Hosts[task.Host[len(task.Host)-1]-'1']
		lost.KillLink()
		lost.KillKeeper()
		var exec model.Command
		execs := 0
		for ; exec.Host != lost.Name; execs++ { // The daemon picks a random host, so repeat until it picks the lost one.
			require.Less(t, execs, 200)
			w.via.Call(http.MethodPost, envPath+"/exec", model.ExecRequest{Run: []string{"true"}}, &exec)
			w.Await("it succeeds", func() bool {
				return w.count(`SELECT count(*) FROM forge.commands WHERE id = $1 AND state = 'succeeded'`, exec.ID) == 1
			})
		}
		ran := slices.Concat(w.Hosts[0].Ran(), w.Hosts[1].Ran(), w.Hosts[2].Ran())
		require.Len(t, ran, execs+2, "each exec, the migration and the task have run once")

		t.Log("the host's removal ends its task")
		w.awaitPresent(2)
		require.Contains(t, w.refusal(envPath+"/tasks/invoices/run", struct{}{}), "forgeyard host remove "+lost.Name)
		w.via.Call(http.MethodPost, "/v1/hosts/"+lost.Name+"/remove", struct{}{}, nil)
		w.Await("the task starts again", func() bool {
			return w.api().Post(t.Context(), envPath+"/tasks/invoices/run", struct{}{}, nil) == nil
		})
	})
}

func TestRolloutFailsInsteadOfPickingAnotherCanaryIfItsCanaryIsAbsent(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		old, canary := w.deploy(), w.Hosts[0]
		r := w.request(model.Deploy, model.RolloutRequest{Version: w.release("run: [serve, take=2s]" + probed), Absent: new(1)})
		w.Await("the canary starts", func() bool { return slices.Contains(canary.Running(production), r.Version) })
		canary.KillLink()
		canary.KillKeeper()
		w.Await("the rollout ends", func() bool {
			require.NotContains(t, slices.Concat(w.Hosts[1].Running(production), w.Hosts[2].Running(production)), r.Version)
			return w.environment().Latest.State != model.Running
		})
		require.Contains(t, w.ends(r, model.Failed).Reason, "the canary web1 has been absent")
		canary.Reboot()
		w.serve(old, w.Hosts...)
	})
}

func TestStoppingHostGetsNoNewWork(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.deployWithADomain()
		leaving, began := w.Hosts[0], time.Now()
		require.NoError(t, os.WriteFile(filepath.Join(leaving.Dir(), model.BalancerWaitFile), []byte("45s\n"), 0o600))
		var stop sync.WaitGroup
		defer stop.Wait()
		stop.Go(leaving.StopKeeper)
		w.Await("the host is stopping", func() bool { return w.environment().Hosts[0].Stopping })

		require.Contains(t, w.refusal(envPath+"/exec", model.ExecRequest{Run: []string{"true"}, Host: leaving.Name}), "is stopping")
		refused := w.try("before: [true]\n"+good, model.Refused)
		require.Contains(t, refused.Reason, "web1 (stopping)")
		r := w.ends(w.request(model.Deploy, model.RolloutRequest{Version: refused.Version, Absent: new(1)}), model.Live)
		require.Equal(t, []string{"web1"}, r.Absent)
		require.Empty(t, leaving.Ran())
		require.Len(t, w.Hosts[1].Ran(), 1)

		<-time.After(40*time.Second - time.Since(began))
		status, _ := leaving.Visit("http://shop.example.org/")
		require.Equal(t, http.StatusOK, status, "the host serves for the whole configured wait")
		stop.Wait()
		leaving.StartKeeper()
		w.Await("the host takes work again", func() bool { h := w.environment().Hosts[0]; return h.Present && !h.Stopping })
	})
}
