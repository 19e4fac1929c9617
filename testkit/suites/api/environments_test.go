// This file tests the routes of environments, rollouts and hosts.

package api

import (
	"net/http"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
)

func askEnvironments(w *world) {
	const name = "shop/production"
	c, ctx := w.api, w.ctx
	host := w.StartHost("web-1")
	w.Await("the host is known", func() bool { return len(must(c.Hosts(ctx))(w).Hosts) == 1 })
	w.ok(c.LabelHost(ctx, host.Name, model.LabelRequest{Add: []string{"web"}}))
	w.ok(c.SetEnvironment(ctx, model.Settings{Name: name, Hosts: []string{"web"}, Listen: ":8080"}))
	request := func(action model.Action, version string) string {
		r, err := c.RequestRollout(ctx, "", name, action, model.RolloutRequest{Version: version})
		require.NoError(w.t, err)
		return r.ID
	}
	conclude := func(id string) {
		var validated model.Rollout
		w.Await("the rollout ends", func() bool {
			// Poll with a plain call, because validating each response against the OpenAPI document is slow.
			// Validate only when the rollout's state or phase has changed.
			var now model.Rollout
			w.Nodes[0].Call(http.MethodGet, "/v1/rollouts/"+id, nil, &now)
			if now.State == validated.State && now.Phase == validated.Phase {
				return false
			}
			validated = now
			w.ok(c.Environment(ctx, name))
			return must(c.Rollout(ctx, id))(w).State.Final()
		})
	}
	daemon := rollouts.Daemon{Client: w.Nodes[0].Client(), URL: "http://localhost"}
	for _, version := range []string{"1", "2"} {
		w.ok(daemon.Release(ctx, "shop", version, "run: [serve]\nhealth: {http: /up, steady: 500ms}\ntasks: {tidy: [true], stuck: [true, take=30m]}"))
		w.ok(c.PlanRollout(ctx, name, model.RolloutRequest{Version: version, Absent: new(0)}))
		conclude(request(model.Deploy, version))
	}
	w.ok(c.FollowServiceLog(ctx, name, host.Name, must(c.ServiceLogs(ctx, name, host.Name, 10))(w).Hosts[0].Next))
	readers, _, err := c.LogReaders(ctx, client.LogSearch{Environment: name})
	require.NoError(w.t, err)
	readers[0].Stream(ctx, false)
	require.NotEmpty(w.t, must(readers[0].Next(ctx))(w).Text)
	require.True(w.t, readers[0].IsStreaming())
	task := must(c.RunTask(ctx, "", name, "tidy"))(w)
	w.Await("the task ends", func() bool { return must(c.Command(ctx, name, task.ID))(w).State == model.CommandSucceeded })
	exec := must(c.Exec(ctx, "", name, model.ExecRequest{Run: []string{"true"}, Input: true}))(w)
	w.ok(c.WriteCommandInput(ctx, name, exec.ID, 0, []byte("x")))
	w.ok(c.ReadCommandOutput(ctx, name, exec.ID, 0, func(model.Chunk) error { return nil }))
	w.ok(c.SendCommandInput(ctx, name, exec.ID, model.CommandInput{Data: []byte("x"), Close: true}))
	w.Await("the exec ends", func() bool { return must(c.CommandOutput(ctx, name, exec.ID, 0))(w).Ended != nil })
	w.ok(c.CancelCommand(ctx, name, exec.ID))
	stuck := must(c.RunTask(ctx, "", name, "stuck"))(w)
	w.Await("the task runs", func() bool { return must(c.Command(ctx, name, stuck.ID))(w).State == model.CommandRunning })
	w.ok(c.CancelTask(ctx, name, "stuck"))
	w.Await("the task is stopped", func() bool { return must(c.Command(ctx, name, stuck.ID))(w).State == model.CommandFailed })
	w.ok(c.Commands(ctx, name, "", client.Page{Limit: 1}))
	conclude(request(model.Rollback, ""))
	conclude(must(c.AbortRollout(ctx, request(model.Restart, "")))(w).ID)
	conclude(must(c.ChangeVariables(ctx, "", name, model.VariableRequest{Set: map[string]string{"LOG_LEVEL": "debug"}, EndWatch: true}))(w).Rollout.ID)
	w.ok(c.Variables(ctx, name))
	w.ok(c.LookUpImage(ctx, name, model.ImageLookupRequest{ID: "1", Image: "registry.test/shop:1"}))
	w.ok(c.Environments(ctx))
	w.ok(c.BeginEnvironmentMaintenance(ctx, name, model.MaintenanceRequest{Page: "<p>Back soon", Allow: []string{"203.0.113.7"}, Reason: "a move"}))
	w.ok(c.EndEnvironmentMaintenance(ctx, name))
	conclude(request(model.Stop, ""))
	w.ok(c.Rollouts(ctx, name, client.Page{Limit: 4}))

	spare := w.StartHost("web-2")
	backup := &model.Backup{Repository: "rest:" + w.t.TempDir(), Secrets: []string{"RESTIC_PASSWORD"}}
	host.SetSecret(name, "RESTIC_PASSWORD", "the password")
	spare.SetSecret(name, "RESTIC_PASSWORD", "the password")
	w.ok(c.ChangeEnvironment(ctx, model.SettingsChange{Settings: model.Settings{Name: name, Hosts: []string{"web"}, Listen: ":8080", Backup: backup}}))
	w.ok(daemon.Release(ctx, "shop", "3", "run: [serve]\nhealth: {steady: 500ms}\nvolumes: {uploads: uploads}"))
	conclude(request(model.Deploy, "3"))
	for _, task := range []string{model.BackupInitTask, model.BackupTask} {
		started := must(c.RunTask(ctx, "", name, task))(w)
		w.Await(task+" ends", func() bool { return must(c.Command(ctx, name, started.ID))(w).State == model.CommandSucceeded })
	}
	require.Len(w.t, must(c.BackupSnapshots(ctx, name))(w).Snapshots, 1)
	require.NotNil(w.t, must(c.PlanRestore(ctx, name, model.RestoreRequest{}))(w).Source)
	w.ok(c.LabelHost(ctx, spare.Name, model.LabelRequest{Add: []string{"web"}}))
	conclude(must(c.RestoreEnvironment(ctx, "", name, model.RestoreRequest{}))(w).ID)
	conclude(must(c.RestoreAndBackUp(ctx, "", name, model.RestoreRequest{}))(w).ID)
	w.Await("the backups after the restore end", func() bool {
		return !must(c.Environment(ctx, name))(w).Data.Discarded.Pending
	})
	conclude(must(c.MoveEnvironment(ctx, "", name, model.MoveRequest{To: spare.Name}))(w).ID)
	require.NotEmpty(w.t, must(c.PlanUndo(ctx, name, ""))(w).Obstacle)
	w.ok(c.Undo(ctx, name, model.UndoRequest{Step: model.UndoCancel}))
	require.Empty(w.t, must(c.Undos(ctx, name))(w).Undos)
	_, err = c.UndoByID(ctx, name, "unknown")
	require.ErrorContains(w.t, err, "has no undo unknown")
	w.ok(c.SetHome(ctx, name, model.HomeRequest{Host: host.Name}))
	conclude(request(model.Stop, ""))
	w.ok(c.DeleteEnvironment(ctx, name))
	host.Stop()
	spare.Stop()
	for _, gone := range []string{host.Name, spare.Name} {
		w.Await("the host can be removed", func() bool { _, err := c.RemoveHost(ctx, gone); return err == nil })
	}
}
