// This file tests several processes, tasks and a registry's image in one rollout.

package services

import (
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/bubble"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// application returns a service with a web process on every host, and two workers on the hosts with
// role=worker. Its parameters are extra command-line arguments for the web and worker processes.
func application(web, worker string) string {
	return fmt.Sprintf(`drain: 1s
processes:
  web: {run: [serve, %s], health: {http: /up, within: 3s, steady: 500ms}}
  worker: {run: [serve, %s], health: {steady: 500ms}, count: 2, hosts: [role=worker]}
`, web, worker)
}

func (w *world) runs(h *hosttest.Host, version string, names ...string) {
	w.t.Helper()
	var want []string
	for _, name := range names {
		want = append(want, name+" "+version)
	}
	w.Await(fmt.Sprint(h.Name, " runs only ", want), func() bool { return slices.Equal(h.Processes(production), want) })
}

func TestProcessesOfAServiceDeployAndRollBackTogether(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		first, second := w.Hosts[0], w.Hosts[1]
		require.Contains(t, w.try(application("a", "a"), model.Refused).Reason, "the process worker needs a host with role=worker")
		w.label(second.Name, model.LabelRequest{Add: []string{"role=worker"}})
		whole := func(version string) {
			t.Helper()
			w.runs(first, version, "web")
			w.runs(second, version, "web", "worker.1", "worker.2")
		}
		live := w.try(application("a", "a"), model.Live).Version
		whole(live)
		w.serve(live, w.Hosts...) // Wait until the hosts serve the version, because the processes start before the hosts learn that it is live.
		stop := w.visit()

		r := w.try(application("a", "exit-at-start"), model.Reverted)
		require.Regexp(t, `web2: worker.\d: run: exit status 1`, r.Reason)
		require.Contains(t, r.Receipt.Log[0], "exit-at-start")
		whole(live)
		require.Contains(t, w.try(application("exit-at-start", "a"), model.Reverted).Reason, "web: run: exit status 1")
		whole(live)

		dying := w.try(application("a", "die-after=4s"), model.Live).Version
		w.Await("the watch rolls it back", func() bool { return w.environment().Live.Version != dying })
		whole(live)

		next := w.try(application("a", "ignore-sigterm"), model.Live).Version
		whole(next)
		w.ends(w.request(model.Rollback, model.RolloutRequest{}), model.Live)
		w.Await("the host has switched", func() bool { return w.environment().Hosts[1].Current })
		require.Subset(t, second.Processes(production), []string{"worker.1 " + live, "worker.2 " + live}, "a host counts as switched only with its workers")
		require.Equal(t, "web 1/1, worker 2/2", w.environment().Hosts[1].Processes)

		w.label(first.Name, model.LabelRequest{Add: []string{"role=worker"}})
		w.runs(first, live, "web", "worker.1", "worker.2")
		w.set(func(s *model.Settings) { s.Count = map[string]int{"worker": 1} })
		require.True(t, w.environment().Changed)
		w.ends(w.request(model.Deploy, model.RolloutRequest{}), model.Live)
		w.runs(second, live, "web", "worker.1")
		stop()
		w.Net.Isolate(second.Address())
		second.Reboot()
		w.runs(second, live, "web", "worker.1")
		w.Heal()
		w.awaitPresent(3)

		apart := w.try("processes: {web: {run: [serve], hosts: [front]}, worker: [serve]}", model.Refused).Version
		w.label(first.Name, model.LabelRequest{Add: []string{"front"}})
		w.ends(w.request(model.Deploy, model.RolloutRequest{Version: apart}), model.Live)
		w.runs(first, apart, "web", "worker.1")
		w.runs(second, apart, "worker.1")
		w.label(second.Name, model.LabelRequest{Add: []string{"front"}})
		w.serve(apart, second)
	})
}

func TestAllHostsRunTheImageDigestThatTheFirstHostResolved(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		pinned := w.try("image: registry.test/shop:1\n"+good, model.Live)
		require.Regexp(t, `^registry.test/shop:1@sha256:[0-9a-f]{64}$`, pinned.Receipt.Image)
		same := func() {
			w.runOnly(pinned.Version)
			for _, h := range w.Hosts {
				require.Equal(t, pinned.Receipt.Image, "registry.test/shop:1@"+h.Variables(production, "IMAGE_DIGEST")[0])
			}
		}
		same()
		w.deploy()
		w.runOnly(w.environment().Live.Version)
		require.Equal(t, pinned.Receipt.Image, w.ends(w.request(model.Rollback, model.RolloutRequest{}), model.Live).Receipt.Image)
		same()
	})
}

// watchTasks fails the test if two tasks ever run at once.
func (w *world) watchTasks() (stop func()) {
	done, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		for {
			if n := w.Hosts[0].RunsTasks(production) + w.Hosts[1].RunsTasks(production) + w.Hosts[2].RunsTasks(production); n > 1 {
				w.t.Error("a task runs twice at once")
				return
			}
			select {
			case <-done:
				return
			case <-time.After(250 * time.Millisecond):
			}
		}
	}()
	return func() { close(done); <-ended }
}

// taskHost waits until some host is running a task of the test environment, and returns that host.
func (w *world) taskHost() (h *hosttest.Host) {
	w.t.Helper()
	require.True(w.t, within(4*time.Minute, func() bool {
		i := slices.IndexFunc(w.Hosts, func(h *hosttest.Host) bool { return h.RunsTasks(production) > 0 })
		h = w.Hosts[max(i, 0)]
		return i >= 0
	}), "the task starts")
	return h
}

// requireEachDueTimeOnce checks that a task scheduled for every minute ran exactly once per scheduled
// time. It compares the task's database rows with the commands that the hosts started.
func (w *world) requireEachDueTimeOnce() {
	w.t.Helper()
	started := 0
	for _, h := range w.Hosts {
		started += len(slices.DeleteFunc(h.Ran(), func(c string) bool { return c[:4] != "task" }))
	}
	require.LessOrEqual(w.t, started, w.count(`SELECT count(started_at) FROM forge.commands`), "a due time was started twice")
	require.Zero(w.t, w.count(`SELECT coalesce(extract(epoch FROM max(due_at) - min(due_at))::int / 60 + 1 - count(due_at), 0) FROM forge.commands`), "a due time has no record")
}

func TestScheduledTaskNeverOverlapsDespiteRolloutsRebootsAndFailovers(t *testing.T) {
	sample.Long(t)
	inWorld(t, 3, func(t *testing.T, w *world) {
		defer w.watchTasks()()
		task := func(take string) string {
			return good + "\ntasks: {bill: {run: [true, take=" + take + "], cron: '* * * * *', timeout: 75s}}"
		}
		ended := func(state model.CommandState, reason string) {
			t.Helper()
			require.True(t, within(3*time.Minute, func() bool {
				return w.count(`SELECT count(*) FROM forge.commands WHERE state = $1 AND reason LIKE $2 || '%'`, string(state), reason) > 0
			}), "%s: %s", state, reason)
		}
		w.try(task("70s"), model.Live)
		w.Net.Isolate(w.taskHost().Address())
		require.Contains(t, w.refusal(envPath+"/tasks/bill/run", struct{}{}), "only one run of it is allowed at a time")
		ended(model.CommandLost, "")
		ended(model.CommandMissed, "its previous run was still in progress")
		require.Contains(t, w.finding("FY-SVC-040").Evidence, "bill: ")
		w.Heal()
		w.awaitPresent(3)

		h := w.taskHost()
		w.try(task("8s"), model.Live)
		require.Equal(t, 1, h.RunsTasks(production), "a rollout has killed the task")
		h.Reboot()
		ended(model.CommandLost, "the host or its keeper restarted")

		ended(model.CommandSucceeded, "")
		for _, fault := range sample.Of("cut off", "killed") {
			// The coordinator fails just before the task is due, so its successor finds that the due time has already passed.
			<-time.After(time.Until(time.Now().Truncate(time.Minute).Add(time.Minute)) - 100*time.Millisecond)
			succeeded := w.count(`SELECT count(*) FROM forge.commands WHERE state = 'succeeded'`)
			owner, epoch := w.ActiveAbove(role, 0, w.Nodes...)
			others := slices.DeleteFunc(slices.Clone(w.Nodes), func(n *bubble.Node) bool { return n == owner })
			if w.via = others[0]; fault == "killed" {
				owner.Kill()
			} else {
				w.Isolate(owner)
			}
			w.ActiveAbove(role, epoch, others...)
			require.True(t, within(50*time.Second, func() bool {
				return w.count(`SELECT count(*) FROM forge.commands WHERE state = 'succeeded'`) > succeeded
			}), fault)
			w.Heal()
		}
		w.requireEachDueTimeOnce()
		require.Equal(t, 2, w.count(`SELECT count(*) FROM forge.notifications WHERE message->>'kind' LIKE 'task.%'`), "one says that it failed, and one that it is fixed")
		var list model.CommandList
		var last model.Command
		w.via.Call(http.MethodGet, envPath+"/commands?task=bill", nil, &list)
		w.via.Call(http.MethodGet, envPath+"/commands/"+list.Commands[0].ID, nil, &last)
		require.Contains(t, last.Log, "true take=8s: started")
	})
}

func TestDaemonRecordsMissedTasksAfterDowntime(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.try(good+"\ntasks: {bill: {run: [false], cron: '* * * * *'}}", model.Live)
		w.Await("the task is scheduled", func() bool { return w.count(`SELECT count(*) FROM forge.task_schedules`) == 1 })
		w.Nodes[0].Stop()
		<-time.After(time.Until(time.Now().Truncate(time.Minute).Add(3*time.Minute + 10*time.Second)))
		require.NoError(t, w.Nodes[0].Start(daemon.Start{}))
		w.Await("the last due time has run", func() bool { return w.count(`SELECT count(exit_code) FROM forge.commands`) == 1 })
		require.Equal(t, 2, w.count(`SELECT count(*) FROM forge.commands WHERE state = 'missed' AND reason LIKE '%no coordinator%'`))
		w.requireEachDueTimeOnce()

		// A rollout that is held up does not keep tasks from being scheduled.
		r, resume := w.holdAt(model.Stage, w.release(good+"\ntasks: {bill: {run: [true], cron: '* * * * *'}}"))
		require.True(t, within(70*time.Second, func() bool { return w.count(`SELECT count(*) FROM forge.commands WHERE state = 'waiting'`) == 1 }))
		resume()
		w.Await("the rollout ends", func() bool { return w.count(`SELECT count(finished_at) FROM forge.rollouts WHERE id = $1`, r.ID) == 1 })
		w.ends(w.request(model.Stop, model.RolloutRequest{}), model.Live)
		w.Await("the tasks of a stopped service are not scheduled", func() bool {
			tasks := w.environment().Tasks
			return len(tasks) == 1 && tasks[0].NextAt == nil
		})
	})
}
