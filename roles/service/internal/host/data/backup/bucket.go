// This file creates a repository, and finds out whether its bucket keeps the versions of deleted objects.

package backup

import (
	"context"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// versioningLimit is how long a bucket may take to describe its versioning.
const versioningLimit = 5 * time.Second

// initRepository runs model.BackupInitTask.
func (b *Backups) initRepository(ctx context.Context, repo restic.Repository, job tasks.BackupJob) error {
	if err := repo.Init(ctx); err != nil {
		return err
	}
	if problem, fix, found := b.versioning(ctx, job.Repository).Flaw(); found {
		workspace.Warn(job.Log, "the bucket %s; %s", problem, fix)
	}
	return nil
}

func (b *Backups) versioning(ctx context.Context, settings wire.Repository) restic.Versioning {
	store, err := b.repositories.OpenWAL(settings)
	if err != nil {
		return restic.VersioningUnknown
	}
	ctx, cancel := context.WithTimeout(ctx, versioningLimit)
	defer cancel()
	return pglog.ReadVersioning(ctx, store)
}
