// This file passes each task to the package that runs it, after the check of an external database's identity.

package data

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/identity"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Run runs one of the tasks of model.Backup. It is safe for concurrent use.
func (d *Data) Run(ctx context.Context, job tasks.BackupJob) (*wire.BackupResult, error) {
	if job.Repository.Identity == nil || job.Revision.External == nil {
		return d.runTask(ctx, job)
	}
	report, err := d.identify(ctx, &job)
	var result *wire.BackupResult
	switch {
	case err == nil:
		result, err = d.runTask(ctx, job)
	case job.Task == model.RestoreTask:
		result = &wire.BackupResult{Repository: job.Repository.Repository, Restore: outcomeOf(err)}
	}
	if result == nil || report == nil {
		return result, err
	}
	if hasLoadedOtherMigrations(result.Restore, job) {
		report.Held = job.Repository.Identity.Waiting()
	}
	result.Identity = report
	return result, err
}

func (d *Data) runTask(ctx context.Context, job tasks.BackupJob) (*wire.BackupResult, error) {
	switch job.Task {
	case model.BackupDrillTask:
		return d.Restores.Drill(ctx, job)
	case model.RestoreTask:
		return d.Restores.TakeStep(ctx, job)
	}
	return d.backups.Run(ctx, job)
}

// hasLoadedOtherMigrations reports whether a snapshot has other migrations than the fleet takes the data to have.
func hasLoadedOtherMigrations(o *wire.RestoreOutcome, job tasks.BackupJob) bool {
	return o != nil && o.Loaded.New != 0 && o.Snapshot.Migrations != job.Repository.Migrations
}

// outcomeOf describes a step of a restore that the check has ended.
func outcomeOf(err error) *wire.RestoreOutcome {
	return &wire.RestoreOutcome{
		Disputed:    errors.As(err, new(identity.Dispute)),
		Interrupted: errors.Is(err, identity.ErrRestarted) || workspace.ExitCode(err) == dumps.ExitInterrupted,
	}
}

// identify runs the check that a task needs, if any. It corrects the job's migrations if the database knows better.
func (d *Data) identify(ctx context.Context, job *tasks.BackupJob) (*wire.IdentityReport, error) {
	check := identity.Check{
		IdentityCheck: *job.Repository.Identity, Owner: d.workspace.Owner(job.Repository), Revision: job.Revision,
		Log: job.Log, OpenMarks: func() (identity.Marks, error) { return d.repositories.OpenMarks(job.Repository) },
		Run: func(ctx context.Context, rev model.Revision, db dumps.Database, argv []string) ([]byte, error) {
			quiet := tasks.BackupJob{Task: job.Task, Revision: rev, Until: job.Until, Log: io.Discard}
			return d.workspace.RunExternal(ctx, quiet, db, argv)
		},
	}
	var unusable error
	check.Database, unusable = d.workspace.OpenExternal(job.Revision)
	switch step := job.Repository.Restore; {
	case unusable != nil: // The task reports that itself if it needs the URL.
	case job.Task == model.BackupDrillTask:
		report, err := check.Look(ctx)
		if err != nil { // A drill is most needed when the server is gone.
			_, _ = fmt.Fprintf(job.Log, model.LogWarning+"the applications' URLs were not checked: %v\n", err)
			return nil, nil
		}
		return report, nil
	case job.Task == model.BackupTask && job.Repository.Discarded == nil:
		report, err := check.BeforeBackup(ctx, job.Repository.Migrations)
		if err == nil && report.Unrecorded != nil {
			job.Repository.Migrations = report.Unrecorded.Contents.Migrations
		}
		return report, err
	case step != nil && step.Action == wire.LoadDatabase:
		return check.BeforeRestore(ctx)
	}
	return nil, nil
}
