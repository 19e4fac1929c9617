// This file has the steps that follow once the site serves from the new database.

package replicate

import (
	"context"
	"fmt"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/spread"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recipe"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// finisher makes the database's environment a complete database elsewhere, and collects what the user must know.
type finisher struct {
	*session
	sites  *sites
	result *Result
}

// startBackups deploys the environment as a database elsewhere. Its host then sets the old server's files aside.
func (f *finisher) startBackups(ctx context.Context) error {
	e, err := f.fleet.Read(ctx, f.Environment)
	if err == nil && envops.IsStopped(e) {
		_, err = f.fleet.AwaitStop(ctx, f.Environment)
	}
	if err == nil && (envops.IsStopped(e) || f.Version != "" && f.Version != e.Live.Version) {
		err = f.fleet.Act(ctx, f.Environment, model.Deploy, model.RolloutRequest{Version: f.Version})
	}
	if err == nil {
		err = f.sites.startOne(ctx, f.Environment)
	}
	// The maintenance ends last, because it is what shows doctor that the move is unfinished.
	if err == nil && e.Maintenance != nil {
		err = f.fleet.SetMaintenance(ctx, f.Environment, "")
	}
	if err != nil {
		return fmt.Errorf("its backups have not started: %s", envops.Explain(err))
	}
	return f.note(ctx, func(r *record) { r.Stopped, r.Closed = nil, nil })
}

func (f *finisher) editDatabaseFile(ctx context.Context) error {
	e, err := f.fleet.Read(ctx, f.Environment)
	if err != nil {
		return err
	}
	edited, isDone := recipe.MakeFileExternal(f.Environment, *e.Settings.External)
	f.result.Edited = append(f.result.Edited, edited...)
	if !isDone {
		f.result.Unedited = append(f.result.Unedited, fmt.Sprintf("the fleet refuses the old environment.yaml of %s; "+
			"replace it by the output of: forgeyard env settings %[1]s", f.Environment))
	}
	return nil
}

func (f *finisher) spread(ctx context.Context) error {
	e, err := f.fleet.Read(ctx, f.Environment)
	if err != nil || len(e.Hosts) == 0 {
		return err
	}
	if f.result.Spread, err = spread.From(ctx, f.API, e.Hosts[0].Name, f.Progress); err != nil {
		return err
	}
	// An interrupted run may have changed the settings, and not the files.
	f.result.Spread.Changed = nil
	for _, name := range f.applications(f.result.Spread.Everywhere) {
		edited, isDone := recipe.AllowAbsentHost(name)
		f.result.Edited = append(f.result.Edited, edited...)
		if !isDone {
			f.result.Spread.Changed = append(f.result.Spread.Changed, name)
		}
	}
	return nil
}

func (f *finisher) backUp(ctx context.Context) error {
	f.Progress("%s: backing up", f.Environment)
	return f.fleet.BackUp(ctx, f.Environment)
}

func (f *finisher) drill(ctx context.Context) error {
	f.Progress("%s: restoring that backup in a drill", f.Environment)
	ended, err := f.fleet.RunTask(ctx, f.Environment, model.BackupDrillTask)
	if err != nil {
		return err
	}
	if ended.State != model.CommandSucceeded {
		return fmt.Errorf("its drill has failed: %s", ended.Reason)
	}
	e, err := f.fleet.Read(ctx, f.Environment)
	if err == nil && e.Data != nil && e.Data.Backup != nil {
		f.result.Snapshot, f.result.SetAside = e.Data.Backup.Last, e.Data.SetAside
	}
	return err
}
