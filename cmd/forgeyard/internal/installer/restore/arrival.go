// This file decides when a planned move has arrived. Until then the folder keeps the move's record, and the old server, which
// finds that record in the new one's backups, refuses to be uninstalled.

package restore

import (
	"context"
	"slices"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// Arrive completes a planned move if all environments that it has stopped run again. Otherwise it returns those that do not.
// If accept is set, it waits only for those that have a backup. The fleet's next backup tells the old server.
func Arrive(ctx context.Context, fleet installer.Fleet, accept bool) (missing []string, _ error) {
	last, err := setup.ReadLastBackup(fleet.Folder.Dir)
	if last.Phase() != setup.Arriving {
		return nil, err
	}
	progress, err := setup.ReadProgress(fleet.Folder.Dir)
	if err != nil {
		return nil, err
	}
	list, err := installer.Call(ctx, fleet, fleet.Folder.Hosts, installer.API.Environments)
	if err != nil {
		return nil, err
	}
	for _, e := range list.Environments {
		awaited := slices.Contains(last.Stopped, e.Name) && (!accept || e.Settings.Backup != nil)
		if awaited && !slices.Contains(progress.Revived, e.Name) && !envops.IsServed(e) {
			missing = append(missing, e.Name)
		}
	}
	if missing != nil {
		return missing, nil
	}
	if progress.Phase == setup.AwaitsData {
		if err := fleet.Folder.Backup().EndRestore(); err != nil {
			return nil, err
		}
	}
	return nil, fleet.Folder.Backup().ForgetLast()
}

// arrive completes the move, and takes the backup that says so. The first backup was taken while all environments were still stopped.
func (r *running) arrive(ctx context.Context) (err error) {
	if r.outcome.failed {
		return nil
	}
	if r.outcome.Missing, err = Arrive(ctx, r.fleet, false); err != nil || r.outcome.Missing != nil {
		return err
	}
	if _, err := (installer.Backups{Fleet: r.fleet, Overwrite: true}).Take(ctx); err != nil && ctx.Err() == nil {
		r.fleet.Note("warning: %v", err) // This is only a warning, because the hourly backup follows anyway.
	}
	return ctx.Err()
}
