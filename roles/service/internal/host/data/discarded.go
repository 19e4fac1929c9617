// This file backs up the folders that a restore has set aside. Nothing uses them, so they are copied as they are.

package data

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

func (b *Backups) backUpDiscarded(
	ctx context.Context, repository restic.Repository, job tasks.BackupJob,
) (*wire.BackupResult, error) {
	settings, began := job.Repository, time.Now()
	rollout := filepath.Base(settings.Discarded.Rollout)
	contents, err := b.discardedContents(ctx, job, rollout)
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

// discardedContents returns the files that hold the discarded data. A database elsewhere is dumped first.
func (b *Backups) discardedContents(
	ctx context.Context, job tasks.BackupJob, rollout string,
) (c restic.Contents, err error) {
	if job.Revision.External != nil {
		c.Paths, c.Dump = volumePaths(job.Revision.Service.Backup.Copies()), true
		return c, b.dump(ctx, job, c.Paths)
	}
	aside := b.Folder.SetAside(rollout)
	c.Paths = slices.DeleteFunc(allPaths(folder.Folder(aside)), func(path string) bool {
		_, err := os.Lstat(filepath.Join(aside, path))
		return err != nil
	})
	if len(c.Paths) == 0 {
		return c, fmt.Errorf("the folder %s is gone or empty", aside)
	}
	c.Root, err = filepath.Rel(string(b.Folder), aside)
	return c, err
}
