// This file restores a moment of files: it downloads a base backup, and replays the journal onto it.

package restore

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"path/filepath"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/repository"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/scratch"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/journal"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// fetchJournal restores the moment that Check has chosen.
func (r *Restores) fetchJournal(ctx context.Context, o wire.Rollout, p *Replacement) error {
	rev, dir := o.Candidate.Revision, r.Folder.Restoring(o.ID)
	lay := func(ctx context.Context, repo restic.Repository, settings wire.Repository) error {
		if err := r.repositories.RecordRestore(settings, o.ID, p.choice.Descent); err != nil {
			return err
		}
		notes, err := r.layJournal(ctx, repo, rev, dir, p)
		if err != nil {
			return err
		}
		return r.addMigrations(ctx, o, settings, p, notes)
	}
	if err := r.repositories.OfRollout(ctx, o.ID, rev, lay); err != nil || rev.Service.Backup.Loads() {
		return err
	}
	return checkDownload(dir, p.Snapshot, rev.Service, false)
}

// layJournal replaces dir with the files of p's choice, and describes them in p.
func (r *Restores) layJournal(
	ctx context.Context, repo restic.Repository, rev model.Revision, dir string, p *Replacement,
) (notes []string, err error) {
	c := p.choice
	if err := r.repositories.Download(ctx, repo, c.Stored.ID, dir); err != nil {
		return nil, scratch.BaseFailure{Cause: err}
	}
	facts, err := repository.ReadFacts(dir, c.Stored)
	if err == nil {
		err = r.Machine.RemoveRestored(ctx, filepath.Join(dir, filepath.Dir(folder.BaseName)))
	}
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	r.Loop.Go(func() { r.WatchSpace(ctx, cancel) })
	var answer bytes.Buffer
	err = c.Replay.ReadJournal(ctx, facts.History, func(rounds io.Reader, from uint64, stop restorepoint.Stop) error {
		job := journal.Job{Root: dir, Replay: &journal.Replay{
			From: from, After: uint64(stop.After), Until: uint64(stop.Until), Time: stop.Moment.Time,
		}}
		if err := r.Machine.Journal(ctx, r.Folder, process.ImageOf(r.Folder, rev), job, rounds, &answer); err != nil {
			return scratch.BaseFailure{Cause: err}
		}
		return nil
	})
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	var replayed journal.Replayed
	if err == nil {
		err = json.Unmarshal(answer.Bytes(), &replayed)
	}
	if err != nil {
		return nil, err
	}
	if from := replayed.LacksFrom; !from.IsZero() {
		p.warn("the writes after " + from.Format(time.DateTime) + " UTC may be missing, because the bucket got them " +
			"only after that moment")
	}
	p.Snapshot, p.databases = c.Snapshot, facts.Databases
	p.source = restorepoint.Moment{Time: c.Snapshot.Time, History: c.Point.Span.Stream, Position: replayed.End}.ID()
	return replayed.Notes, nil
}
