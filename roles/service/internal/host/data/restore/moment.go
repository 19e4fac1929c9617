// This file restores a moment beside the present volumes.

package restore

import (
	"context"
	"errors"
	"io"
	"os"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/repository"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/scratch"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/staging"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// layMoment replays a moment in the scratch folder, and describes it in p. Unless that leaves only a dump, the files
// get what belongs to the server that they replace.
func layMoment(
	ctx context.Context, s scratch.Server, repo restic.Repository, m scratch.Moment, p *Replacement, read serverReader,
) (notes []string, err error) {
	read, stop := readEarly(ctx, read)
	defer stop()
	var settingsFile string
	m.Prepare = func(ctx context.Context, replayed model.Snapshot) (err error) {
		p.Snapshot = replayed
		settingsFile, err = inherit(ctx, s, p, read, dumps.WithFiles)
		return err
	}
	result, err := s.Lay(ctx, repo, m)
	if err != nil {
		return nil, err
	}
	p.Snapshot, p.replayed, p.filled = result.Snapshot, result.History, !result.Snapshot.Dump
	if result.End.History != "" {
		p.source = result.End.ID()
	}
	p.warn(result.Warning)
	return result.Notes, trySettings(ctx, s, p, settingsFile)
}

// fetchMoment restores the moment that Check has chosen.
func (r *Restores) fetchMoment(ctx context.Context, o wire.Rollout, p *Replacement, running *model.Revision) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	rev, download, m := o.Candidate.Revision, r.Folder.Restoring(o.ID), p.choice.Choice
	s, release := r.scratch.Open(scratch.Job{
		Name: string(process.Load), Rev: rev, Log: io.Discard, Until: time.Now().Add(workspace.LoadLimit),
		KeepsFiles: true, Cancel: cancel,
	})
	defer release()
	if err := errors.Join(r.Machine.RemoveRestored(ctx, download), s.Create()); err != nil {
		return err
	}
	r.Loop.Go(func() { r.WatchSpace(ctx, cancel) })
	lay := func(ctx context.Context, repo restic.Repository, settings wire.Repository) error {
		if err := r.repositories.RecordRestore(settings, o.ID, m.Descent); err != nil {
			return err
		}
		moment := scratch.Moment{Choice: m, Unlogged: r.unloggedRows(o, m)}
		notes, err := layMoment(ctx, s, repo, moment, p, r.serverReader(o, p.choice, running))
		if err != nil || m.InFleet != nil {
			return err
		}
		return r.addMigrations(ctx, o, settings, p, notes)
	}
	err := r.repositories.OfRollout(ctx, o.ID, rev, lay)
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err != nil {
		return err
	}
	if err := errors.Join(os.MkdirAll(download, 0o700), volumes.Move(string(s.Folder), download)); err != nil {
		return err
	}
	return staging.SyncFileSystem(download)
}

// unloggedRows returns the dump from which a choice fills the unlogged tables, or nil.
func (r *Restores) unloggedRows(o wire.Rollout, c repository.Choice) *scratch.UnloggedRows {
	if c.Unlogged.ID == "" {
		return nil
	}
	open := func(ctx context.Context, f func(restic.Repository) error) error {
		return r.repositories.OfRollout(ctx, o.ID, o.Candidate.Revision,
			func(_ context.Context, repo restic.Repository, _ wire.Repository) error { return f(repo) })
	}
	return &scratch.UnloggedRows{Dump: c.Unlogged, Open: open}
}

// checkStartedOnReplay returns an error if the service has made a new server beside the replayed files.
func (r *Restores) checkStartedOnReplay(ctx context.Context, rev model.Revision, p Replacement) error {
	if p.replayed.System == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, workspace.AskLimit)
	defer cancel()
	server, err := r.Server(rev)
	if err != nil {
		return err
	}
	// A server that refuses our login has the original's rules, so it runs on its files.
	system, err := server.InTemplate().AwaitSystem(ctx)
	if err == nil && system != p.replayed.System {
		return errors.New("the server has not started on the restored files; " +
			"its PGDATA must be that of the base backup")
	}
	return nil
}
