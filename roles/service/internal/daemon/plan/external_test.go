// This file tests how the restore of a database elsewhere ends, for each way in which its steps can end.

package plan

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// stepEnd is how a host ends the step that it expects.
type stepEnd struct {
	action  wire.RestoreAction
	state   model.CommandState
	outcome wire.RestoreOutcome
	aborts  bool // somebody aborts the rollout while the step runs
}

func newExternalPlanner() *planner {
	p := newTestPlanner()
	p.Settings.External, p.Settings.Backup, p.Served = &model.External{}, &model.Backup{}, p.Live
	return p
}

// endStep plans until a step is requested, and ends that.
func (p *planner) endStep(t *testing.T, end stepEnd) {
	p.snapshot.Now = p.snapshot.Now.Add(stepPause)
	p.step()
	if len(p.Commands) == 0 {
		p.Commands = p.CommandChanges().Added
	}
	require.Len(t, p.Commands, 1)
	c := &p.Commands[0]
	require.Equal(t, end.action, c.Request.Restore.Action)
	if end.aborts {
		p.Running.AbortedBy = "operator"
	}
	c.State, c.Host, c.LeaseUntil = model.CommandRunning, "web1", new(p.snapshot.Now.Add(time.Hour))
	report := p.Reports["web1"]
	report.Commands = []wire.CommandReport{
		{ID: c.ID, State: end.state, Reason: "the cause", Backup: &wire.BackupResult{Restore: &end.outcome}},
	}
	p.Reports["web1"] = report
	p.Commands = p.CommandChanges().Added
}

func TestExternalRestoreEndsAsItsServerHasConfirmed(t *testing.T) {
	const done, failed = model.CommandSucceeded, model.CommandFailed
	interrupted := func(action wire.RestoreAction) stepEnd {
		return stepEnd{action: action, state: failed, outcome: wire.RestoreOutcome{Interrupted: true}}
	}
	loaded := stepEnd{wire.LoadDatabase, done, wire.RestoreOutcome{Loaded: wire.Databases{Old: 1, New: 2}}, false}
	switched := stepEnd{action: wire.SwitchDatabase, state: done, outcome: wire.RestoreOutcome{Switched: true}}
	dropped := stepEnd{action: wire.DropDatabase, state: done}
	tooLate := stepEnd{action: wire.DropDatabase, state: done, outcome: switched.outcome}
	lost := stepEnd{action: wire.SwitchDatabase, state: model.CommandLost}
	refused := stepEnd{action: wire.SwitchDatabase, state: failed}
	aborted := stepEnd{action: wire.SwitchDatabase, state: model.CommandLost, aborts: true}
	unknown := slices.Repeat([]stepEnd{interrupted(wire.DropDatabase)}, maxDropRuns)
	for name, c := range map[string]struct {
		steps []stepEnd
		want  model.State
	}{
		"a failover during the load": {[]stepEnd{interrupted(wire.LoadDatabase), loaded, switched}, model.Live},
		"a refused load":             {[]stepEnd{{action: wire.LoadDatabase, state: failed}, dropped}, model.Reverted},
		"a host lost in the switch":  {[]stepEnd{loaded, lost, interrupted(wire.SwitchDatabase), switched}, model.Live},
		"a refused switch":           {[]stepEnd{loaded, refused, dropped}, model.Reverted},
		"an abort in time":           {[]stepEnd{loaded, aborted, dropped}, model.Reverted},
		"an abort after the renames": {[]stepEnd{loaded, aborted, tooLate}, model.Live},
		"an abort without a server":  {append([]stepEnd{loaded, aborted}, unknown...), model.Failed},
	} {
		t.Run(name, func(t *testing.T) {
			p := newExternalPlanner()
			r := p.startIn(model.Fetch)
			r.Action, r.Progress.Hosts = model.Restore, nil
			r.Restore = &record.Restore{Action: model.Restore, External: true}
			for _, end := range c.steps {
				p.endStep(t, end)
			}
			p.step()
			p.step()
			require.Equal(t, c.want, r.State)
			require.Equal(t, c.want == model.Live, r.Progress.Reason == "", r.Progress.Reason)
			require.False(t, p.HasHome())
		})
	}
}

func TestTasksOfADatabaseElsewhereShareAHostUntilItIsLost(t *testing.T) {
	p := newExternalPlanner()
	check := model.Command{
		ID: "check", Task: model.BackupCheckTask, State: model.CommandRunning, Host: "web2",
		LeaseUntil: new(noon.Add(time.Hour)),
	}
	backup := model.Command{ID: "backup", Task: model.BackupTask, State: model.CommandWaiting, RequestedAt: noon}
	p.Commands = []record.Command{{Command: check}, {Command: backup}}
	p.CommandChanges()
	require.Equal(t, "web2", p.Commands[1].Host)

	p.snapshot.Hosts[1].Present, p.snapshot.Hosts[1].LastSeen = false, new(noon)
	p.hosts["web2"] = p.snapshot.Hosts[1]
	p.CommandChanges()
	require.Equal(t, "web2", p.Commands[1].Host)
	p.snapshot.Now = noon.Add(2 * record.TokenTTL)
	p.CommandChanges()
	require.Equal(t, model.CommandLost, p.Commands[0].State)
	require.Equal(t, "web1", p.Commands[1].Host)
}

func TestOldServerOfADatabaseElsewhereNeverRunsAgain(t *testing.T) {
	for _, action := range []model.Action{model.Deploy, model.Rollback, model.Restart, model.Stop} {
		p := newExternalPlanner()
		r := p.request("new", action)
		r.Revision = p.Live.Revision
		p.step()
		require.Equal(t, action != model.Stop, r.State == model.Refused, action)
	}
}
