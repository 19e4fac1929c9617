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
	aside := b.Folder.SetAside(rollout)
	paths := slices.DeleteFunc(allPaths(folder.Folder(aside)), func(path string) bool {
		_, err := os.Lstat(filepath.Join(aside, path))
		return err != nil
	})
	if len(paths) == 0 {
		return nil, fmt.Errorf("the folder %s is gone or empty", aside)
	}
	root, err := filepath.Rel(string(b.Folder), aside)
	if err != nil {
		return nil, err
	}
	taken, err := repository.Backup(ctx, restic.Contents{
		Root: root, Paths: paths, Version: settings.Discarded.Version, Migrations: settings.Migrations,
		DiscardedBy: rollout, Extra: true, Reread: true,
	})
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
