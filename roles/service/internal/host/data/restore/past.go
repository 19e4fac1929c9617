// This file opens a moment in the scratch folder for a look, and deletes it afterwards.

package restore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/repository"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/scratch"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Visit calls `use` with a scratch folder that has a moment of the environment's own WAL or journal. A PostgreSQL runs
// there meanwhile. Like a drill, it gives way to a restore, and ends before the live services lack room.
func (r *Restores) Visit(
	ctx context.Context, rev model.Revision, at restorepoint.Moment, notes io.Writer,
	use func(context.Context, scratch.Server) error,
) error {
	var settings wire.Repository
	var inFleet pglog.Server
	var err error
	switch {
	case rev.External != nil:
		inFleet, err = r.ServerInFleet(rev)
		rev = asServer(rev)
	case rev.Service.Image == "" || !r.wal.IsOrdered():
		err = errors.New("only a service in a container whose WAL or journal is stored can be opened at a moment; " +
			"restore a copy instead")
	default:
		settings, err = r.Daemon.Log(ctx, r.Folder.Environment())
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	r.slot.Preempt(ctx, "a command that opens a moment")()
	leave, err := r.slot.enter(ctx, r.Folder.Environment(), cancel)
	if err != nil {
		return err
	}
	defer leave()
	s, release := r.scratch.Open(scratch.Job{
		Name: string(process.Exec), Rev: rev, Log: io.Discard, Until: time.Now().Add(workspace.LoadLimit),
		Spare: drillSpare, Cancel: cancel,
	})
	defer release()
	r.Loop.Go(func() { s.WatchRoom(ctx) })
	if inFleet.Shared {
		sayOpening(notes, at.Time)
		visit := wire.Visit{Kind: wire.VisitDump, Name: inFleet.Config.Database}
		err = visitDump(ctx, s, wire.Replay{Time: at.Time, Visit: &visit}, use)
	} else {
		err = r.visitOwn(ctx, s, settings, at, notes, use)
	}
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

func sayOpening(notes io.Writer, at time.Time) {
	_, _ = fmt.Fprintf(notes, "opening the data of %s UTC\n", at.UTC().Format("2006-01-02 15:04:05.000"))
}

// visitDump loads what a daemon has dumped from the WAL of the fleet's Patroni.
func visitDump(
	ctx context.Context, s scratch.Server, ask wire.Replay, use func(context.Context, scratch.Server) error,
) error {
	if err := s.Create(); err != nil {
		return err
	}
	files, err := s.Receive(ctx, repository.Choice{InFleet: &ask})
	if err != nil {
		return err
	}
	return s.WhileServing(ctx, func(ctx context.Context) error {
		if _, err := scratch.FillerOf(files.Snapshot).Fill(ctx, s.Workspace, s.Rev, new(output.Tail)); err != nil {
			return err
		}
		return use(ctx, s)
	})
}

func (r *Restores) visitOwn(
	ctx context.Context, s scratch.Server, settings wire.Repository, at restorepoint.Moment, notes io.Writer,
	use func(context.Context, scratch.Server) error,
) error {
	rev := s.Rev
	return r.repositories.Use(settings, rev, model.BackupTask, io.Discard, func(repo restic.Repository) (err error) {
		var p Replacement
		p.choice.Choice, err = r.repositories.Choose(ctx, repo, repository.Request{
			Settings: settings, Target: restorepoint.Named(at.ID()), Journal: !rev.Service.HasLog(),
		})
		if err != nil {
			return err
		}
		c := p.choice
		if err := errors.Join(s.Lack(scratch.Needs(c.Snapshot, rev.Service, 0)), s.Create()); err != nil {
			return err
		}
		sayOpening(notes, c.Time())
		switch download := s.Folder.Restoring(drillDownload); {
		case c.Point.IsJournal:
			_, err = r.layJournal(ctx, repo, rev, download, &p)
		case c.IsMoment():
			_, err = s.Lay(ctx, repo, scratch.Moment{Choice: c.Choice, Visit: use})
			return err
		default:
			err = r.repositories.Download(ctx, repo, c.Stored.ID, download)
		}
		if err == nil {
			err = volumes.Swap(s.Folder, drillDownload)
		}
		if err != nil {
			return err
		}
		p.warn(c.Warning())
		for _, warning := range p.warnings {
			workspace.Warn(notes, "%s", warning)
		}
		return use(ctx, s)
	})
}
