// This file tests that a stop succeeds only when the processes have exited.

package services

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestStopWaitsUntilEveryProcessHasExited(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		operator, stop := &pipeline{w: w, admin: true}, []string{"env", "stop", production, "--yes", "--wait"}
		for _, service := range []string{
			"run: [serve, ignore-sigterm]\nhealth: {http: /up, steady: 500ms}\ndrain: 20s",
			"processes: {web: {run: [serve]}, worker: {run: [serve, ignore-sigterm]}}\ndrain: 20s",
		} {
			w.serve(w.try(service, model.Live).Version, w.Hosts...)
			operator.exits(1, "have not exited: the service on web1", append(stop, "--timeout", "5s")...)
			require.NotEmpty(t, w.Hosts[0].Running(production))
			require.False(t, w.environment().Hosts[0].Exited)
			require.Contains(t, operator.exits(0, "draining", "env", "status", production), "stopping")

			require.NotContains(t, operator.exits(0, "waiting for the exit of the service", stop...), "may still be draining")
			for i, h := range w.environment().Hosts {
				require.Empty(t, w.Hosts[i].Running(production))
				require.True(t, h.Exited)
			}
		}

		t.Log("a task that was running goes on, and is waited for")
		w.serve(w.try(good+"\ntasks: {report: [true, take=30s]}", model.Live).Version, w.Hosts...)
		operator.exits(0, "report", "env", "tasks", production, "--run", "report")
		runsTask := func() bool {
			return w.Hosts[0].RunsTasks(production)+w.Hosts[1].RunsTasks(production)+w.Hosts[2].RunsTasks(production) > 0
		}
		w.Await("the task runs", runsTask)
		operator.exits(0, "a task or a command", stop...)
		require.False(t, runsTask())
	})
}
