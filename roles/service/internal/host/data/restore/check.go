// This file chooses the source of a restore, and refuses one that does not fit the service or the disk.

package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/repository"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/scratch"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/units"
)

// Choice is what the check of a restore has chosen. It is zero for a move.
type Choice struct {
	repository.Choice
	catalogue *repository.Catalogue
	// failures has a line for each source that has failed before this one.
	failures []string
}

// choose returns the plan of a restore. For a move, it only shows that the repository can be read.
func (r *Restores) choose(ctx context.Context, o wire.Rollout) (c Choice, _ error) {
	rev, target := o.Candidate.Revision, o.Restore.Target()
	check := func(ctx context.Context, repo restic.Repository, settings wire.Repository) (err error) {
		if o.Restore.Move {
			_, err = repo.List(ctx)
			return err
		}
		hasFiles := rev.Service.HasJournal() || !rev.Service.Backup.Loads()
		if target.IsMoment() && !rev.Service.HasLog() && !hasFiles {
			return fmt.Errorf("a moment needs backup: postgres, which version %s lacks; add --version", rev.Version)
		}
		c.catalogue, err = r.repositories.ReadCatalogue(ctx, repo, repository.Request{
			Settings: settings, Target: target, Journal: hasFiles,
			SnapshotsOnly: !rev.Service.HasLog() && !hasFiles, DoubtsShrunk: !rev.Service.Backup.MayShrink(),
		})
		if err != nil {
			return err
		}
		if c.Choice, err = chooseInAnyWAL(ctx, repo, c.catalogue, o.ID); err != nil {
			return err
		}
		return r.checkChoice(ctx, repo, c, rev)
	}
	err := r.repositories.OfRollout(ctx, o.ID, rev, check)
	return c, err
}

// checkChoice returns an error if a choice does not fit a revision or the disk.
func (r *Restores) checkChoice(ctx context.Context, repo restic.Repository, c Choice, rev model.Revision) error {
	if !c.IsMoment() {
		if err := checkFits(c.Snapshot, rev, c.catalogue.Target.IsNamed()); err != nil {
			return err
		}
		return r.checkSpace(ctx, repo, c.Stored, rev.Service)
	}
	free, err := r.Machine.DiskFree(string(r.Folder))
	if err == nil && c.Snapshot.Bytes+workspace.SpareSpace > free {
		return c.explain(errNoRoom(c.Snapshot.ID, c.Snapshot.Bytes, r.Folder, free))
	}
	return err
}

// explain adds the way around the WAL to the failure of a restore that has wanted its end.
func (c Choice) explain(failure error) error {
	for _, other := range c.Fallbacks {
		if c.IsMoment() && other.Point.Kind != restorepoint.WAL {
			return fmt.Errorf("%w; to do without the continuous backup, name the snapshot %s", failure, other)
		}
	}
	return failure
}

// maxUnreplayable is how many base backups are tried on which no server starts, because each takes a whole replay.
const maxUnreplayable = 2

// fallBack returns the next choice after one has failed. It returns an error if there is none, or if the failure may
// pass and the next choice would lose more.
func (r *Restores) fallBack(ctx context.Context, o wire.Rollout, c Choice, failure error) (next Choice, err error) {
	isUnreplayable := errors.As(failure, new(pglog.Unreplayable))
	isPermanent := isUnreplayable || errors.Is(failure, pglog.ErrDamaged) || errors.Is(failure, restic.ErrLostData)
	isOfSource := isPermanent || errors.As(failure, new(scratch.BaseFailure))
	if ctx.Err() != nil || !isOfSource || c.Point.ID == "" {
		return c, c.explain(failure)
	}
	next = Choice{catalogue: c.catalogue}
	next.failures = append(slices.Clip(c.failures), fmt.Sprintf("%s cannot be restored from the snapshot %s: %s",
		c.ID(), c.Point.ShortID(), strings.Join(strings.Fields(failure.Error()), " ")))
	c.catalogue.NoteFailure(c.Choice, failure)
	check := func(ctx context.Context, repo restic.Repository, _ wire.Repository) (err error) {
		next.Choice, err = c.catalogue.Choose(ctx, repo)
		for err == nil && isUnreplayable && len(next.failures) >= maxUnreplayable && next.IsMoment() {
			c.catalogue.NoteFailure(next.Choice, failure)
			next.Choice, err = c.catalogue.Choose(ctx, repo)
		}
		if err != nil {
			return err
		}
		return r.checkChoice(ctx, repo, next, o.Candidate.Revision)
	}
	err = r.repositories.OfRollout(ctx, o.ID, o.Candidate.Revision, check)
	losesMore := next.ID() != c.ID()
	switch {
	case err != nil && c.catalogue.Target.IsNamed(), next.Point.Doubt != nil, losesMore && !isPermanent:
		return c, c.explain(failure)
	case err != nil:
		return c, fmt.Errorf("%w; nothing else can take its place: %w", failure, err)
	}
	return next, nil
}

// checkFits returns an error if rev may be unable to read the backup snapshot s. `named` is true if the operator chose the snapshot explicitly.
func checkFits(s model.Snapshot, rev model.Revision, named bool) error {
	switch loads, otherFiles := rev.Service.Backup.Loads(), !s.Dump && s.Version != rev.Version; {
	case s.Dump && !loads:
		return fmt.Errorf("the snapshot %s is a dump, and this version's service.yaml has no backup.load; restore it with --version %s", s.ID, s.Version)
	case otherFiles && loads && !named:
		return fmt.Errorf("the newest snapshot, %s, is not a dump: it holds the files of version %s, which version %s may be unable to read; "+
			"add --version %[2]s, or name the snapshot to restore it anyway", s.ID, s.Version, rev.Version)
	}
	return nil
}

// checkSpace returns an error if the disk lacks the space to restore s while the current volumes still exist.
func (r *Restores) checkSpace(
	ctx context.Context, repo restic.Repository, s restic.Snapshot, service model.Service,
) error {
	free, err := r.Machine.DiskFree(string(r.Folder))
	if s.Bytes = cmp.Or(s.Bytes, s.Move); err == nil && s.Bytes == 0 {
		s.Bytes, err = repo.Size(ctx, s.ID)
	}
	if err != nil {
		return err
	}
	// The estimate leaves the live volumes out, because a harmful migration may be what has made them large.
	if disk, _ := scratch.Needs(repository.Describe(s), service, 0); s.Dump && disk+r.LoadSpare() > free {
		return fmt.Errorf("the snapshot %s needs at least %s for its dump and the loaded data, and the disk of %s has "+
			"only %s free; free some space, or restore on another host",
			s.ShortID(), units.Bytes(disk+r.LoadSpare()), r.Folder, units.Bytes(free))
	}
	if s.Bytes+workspace.SpareSpace <= free {
		return nil
	}
	if least, err := repo.LeastSpace(ctx, s.ID, s.Bytes); err != nil || least+workspace.SpareSpace <= free {
		return err
	}
	return errNoRoom(s.ShortID(), s.Bytes, r.Folder, free)
}

func errNoRoom(id string, bytes int64, f folder.Folder, free int64) error {
	return fmt.Errorf("the snapshot %s has %s, and the disk of %s has only %s free; "+
		"free some space, or restore on another host", id, units.Bytes(bytes), f, units.Bytes(free))
}
