// This file lets restored SQLite databases keep something of the data that they replace; see sqlite.Carry. That
// happens between the service's stop and the switch, because only then are its last numbers and files known.

package restore

import (
	"context"
	"io"
	"path/filepath"
	"slices"

	"github.com/forgeyard/forgeyard/roles/service/internal/home"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/backup"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/sqlite"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/staging"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// carry is that step of one restore.
type carry struct {
	rollout   wire.Rollout
	databases sqlite.List // the sound ones in the download
	warnings  []string    // may be read after the switch
}

// planCarry makes the switch of a restore wait for a carry, if the snapshot has this environment's own databases.
func (r *Restores) planCarry(ctx context.Context, o wire.Rollout, p *Replacement) error {
	if len(p.databases) == 0 || o.Restore.Move || p.Snapshot.Dump {
		return nil
	}
	return r.repositories.WithSettings(ctx, o.ID, func(_ context.Context, settings wire.Repository) error {
		if settings.Of == r.Folder.Environment() {
			p.carry = &carry{rollout: o, databases: p.databases}
		}
		return nil
	})
}

// Carrier starts the carry that a Replacement has planned. Only the environment's loop calls its methods.
type Carrier struct {
	workspace.Workspace
	Databases *backup.Databases

	rollout string // of the job
	job     *eventloop.Job[struct{}]
}

// Advance reports whether it has started a job, for which the swap must wait. `restore` is the rollout that is about to
// swap or has done so, and p is its data. Both may be zero.
func (c *Carrier) Advance(restore string, p *Replacement, swap home.SwapAction) (started bool) {
	if restore != c.rollout {
		c.job.Cancel()
	}
	if swap != home.SwapBegin || p == nil || p.carry == nil || c.rollout == restore {
		return false
	}
	next := p.carry
	c.rollout = restore
	c.job = eventloop.Start(c.Loop, func(ctx context.Context) (done struct{}) {
		var err error
		if next.warnings, err = c.run(ctx, *next); err != nil {
			next.warnings = append(next.warnings,
				"new rows may get the numbers of discarded ones, and newer files may be missing: "+err.Error())
		}
		return done
	})
	return true
}

func (c *Carrier) run(ctx context.Context, work carry) (warnings []string, err error) {
	download, present := c.Folder.Restoring(work.rollout.ID), workspace.PresentPaths(c.Folder)
	into, err := filepath.Rel(string(c.Folder), download)
	isNew := func(path string) bool { return !slices.Contains(present, path) }
	paths := slices.DeleteFunc(workspace.PresentPaths(folder.Folder(download)), isNew)
	if err != nil || len(paths) == 0 {
		return nil, err
	}
	report, err := c.Databases.Run(ctx, work.rollout.Candidate.Revision, sqlite.Job{
		Paths: paths, Known: work.databases, Spare: workspace.SpareSpace,
		Carry: &sqlite.Carry{Into: into, NewFiles: work.rollout.Restore.KeepsNewFiles},
	}, io.Discard)
	if err == nil && report.Kept > 0 {
		err = staging.SyncFileSystem(download)
	}
	return report.Warnings, err
}
