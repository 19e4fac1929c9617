// This file puts the check of a database elsewhere's identity before its backups, drills and restores.

package data

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/identity"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Run runs one of the tasks of model.Backup. It is safe for concurrent use.
func (b *Backups) Run(ctx context.Context, job tasks.BackupJob) (*wire.BackupResult, error) {
	if job.Repository.Identity == nil || job.Revision.External == nil {
		return b.runTask(ctx, job)
	}
	report, err := elsewhere{b}.identify(ctx, &job)
	var result *wire.BackupResult
	switch {
	case err == nil:
		result, err = b.runTask(ctx, job)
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

// hasLoadedOtherMigrations reports whether a snapshot has other migrations than the fleet takes the data to have.
func hasLoadedOtherMigrations(o *wire.RestoreOutcome, job tasks.BackupJob) bool {
	return o != nil && o.Loaded.New != 0 && o.Snapshot.Migrations != job.Repository.Migrations
}

// outcomeOf describes a step of a restore that the check has ended.
func outcomeOf(err error) *wire.RestoreOutcome {
	return &wire.RestoreOutcome{
		Disputed:    errors.As(err, new(identity.Dispute)),
		Interrupted: errors.Is(err, identity.ErrRestarted) || exitCodeOf(err) == dumps.ExitInterrupted,
	}
}

// ownerIn returns this environment, in the fleet that has sent a repository's settings.
func (r *repositories) ownerIn(settings wire.Repository) dumps.Owner {
	origin := settings.Origin
	return dumps.Owner{Environment: r.Folder.Environment(), Fleet: origin.Fleet, Generation: origin.Generation}
}

// identify runs the check that a task needs, if any. It corrects the job's migrations if the database knows better.
func (e elsewhere) identify(ctx context.Context, job *tasks.BackupJob) (*wire.IdentityReport, error) {
	check := identity.Check{
		IdentityCheck: *job.Repository.Identity, Owner: e.ownerIn(job.Repository), Revision: job.Revision,
		Log: job.Log, OpenMarks: func() (identity.Marks, error) { return e.openMarks(job.Repository) },
		Run: func(ctx context.Context, rev model.Revision, db dumps.Database, argv []string) ([]byte, error) {
			quiet := tasks.BackupJob{Task: job.Task, Revision: rev, Until: job.Until, Log: io.Discard}
			return restoreStep{Backups: e.Backups, job: quiet, db: db}.run(ctx, argv)
		},
	}
	var unusable error
	check.Database, unusable = e.open(job.Revision)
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
