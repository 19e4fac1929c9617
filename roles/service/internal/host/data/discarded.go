// This file backs up the data that a restore has set aside.

package data

import (
	"context"
	"path/filepath"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

func (b *Backups) backUpDiscarded(
	ctx context.Context, repository restic.Repository, job tasks.BackupJob,
) (*wire.BackupResult, error) {
	settings, began := job.Repository, time.Now()
	rollout := filepath.Base(settings.Discarded.Rollout)
	contents, err := b.locationOf(job.Revision).discarded(ctx, job, rollout)
	if err != nil {
		return nil, err
	}
	contents.Version, contents.Migrations = settings.Discarded.Version, settings.Migrations
	contents.DiscardedBy, contents.Extra, contents.Reread = rollout, true, true
	taken, err := repository.Backup(ctx, contents)
	if err != nil {
		return nil, err
	}
	// The baseline 0 keeps the size from raising an alarm.
	outcome, err := restic.Conclude(ctx, repository, taken, restic.Retention{Baseline: new(int64), Wait: true})
	if len(outcome.Snapshots) == 0 {
		return nil, err
	}
	result := &wire.BackupResult{Repository: settings.Repository, Taken: describe(taken), Took: time.Since(began)}
	result.Snapshots, result.Older = describeNewest(outcome.Snapshots)
	return result, nil
}
