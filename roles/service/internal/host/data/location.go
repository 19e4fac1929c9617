// This file tells data in the volumes of a host from a database elsewhere, once for all tasks of a backup.

package data

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// A location is where an environment's data lives. It has what differs between the two kinds.
type location interface {
	// stopsWithEnvironment reports whether nothing changes the data while the environment is stopped.
	stopsWithEnvironment() bool
	// dumpCommand returns the command that writes a job's dump, and its further variables.
	dumpCommand(job tasks.BackupJob) (argv []string, env map[string]string, err error)
	// discarded returns the files that hold the data which a restore has replaced.
	discarded(ctx context.Context, job tasks.BackupJob, rollout string) (restic.Contents, error)
	// planDrill says what a drill runs in the scratch folder. It fails if no restore could succeed at this location.
	planDrill(ctx context.Context, job tasks.BackupJob) (drillPlan, error)
	// takeRestoreStep runs model.RestoreTask. Its result says even after a failure whether it may be repeated.
	takeRestoreStep(ctx context.Context, job tasks.BackupJob) (*wire.BackupResult, error)
}

var errNoRestoreStep = errors.New("only the restore of a database elsewhere can run this task")

// locationOf chooses the location of a revision's data.
func (b *Backups) locationOf(rev model.Revision) location {
	if rev.External != nil {
		return elsewhere{b}
	}
	return inVolumes{b}
}

// inVolumes is the location of data on this host. The keeper restores it with [Restores].
type inVolumes struct{ *Backups }

func (inVolumes) stopsWithEnvironment() bool { return true }

func (inVolumes) dumpCommand(job tasks.BackupJob) ([]string, map[string]string, error) {
	return dumps.Dump(job.Revision.Service), nil, nil
}

func (v inVolumes) discarded(_ context.Context, _ tasks.BackupJob, rollout string) (c restic.Contents, err error) {
	aside := v.Folder.SetAside(rollout)
	c.Paths = presentPaths(folder.Folder(aside))
	if len(c.Paths) == 0 {
		return c, fmt.Errorf("the folder %s is gone or empty", aside)
	}
	c.Root, err = filepath.Rel(string(v.Folder), aside)
	return c, err
}

func (inVolumes) planDrill(_ context.Context, job tasks.BackupJob) (drillPlan, error) {
	return drillPlan{rev: job.Revision, fillerOf: fillerOf}, nil
}

func (inVolumes) takeRestoreStep(context.Context, tasks.BackupJob) (*wire.BackupResult, error) {
	return nil, errNoRestoreStep
}
