// This file chooses the snapshot of a restore, and refuses one that does not fit the service or the disk.

package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/repository"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/scratch"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/units"
)

// choose returns the snapshot or the moment of a restore. For a move, it only shows that the repository can be read.
func (r *Restores) choose(ctx context.Context, o wire.Rollout) (c Choice, _ error) {
	rev := o.Candidate.Revision
	err := r.repositories.OfRollout(ctx, o.ID, rev, func(
		ctx context.Context, repo restic.Repository, settings wire.Repository,
	) error {
		listing, err := r.repositories.ListFor(ctx, repo, settings, o.Restore.Snapshot)
		if err != nil || o.Restore.Move {
			return err
		}
		if named, isMoment := model.ParseMoment(o.Restore.Snapshot); isMoment {
			c.moment, err = r.chooseMoment(ctx, listing, settings, o, named)
			return err
		}
		s, err := chooseFitting(ctx, repo, listing, o, settings)
		if o.Restore.EndOfLog && errors.Is(err, restic.ErrForked) {
			return fmt.Errorf("%w%s", err, r.adviseEnds(ctx, listing, settings))
		}
		if err != nil {
			return err
		}
		c.instead = repository.DescribeWithMigrations(s)
		if o.Restore.EndOfLog {
			if c, err = r.chooseEnd(ctx, listing, settings, s); err != nil || c.moment != nil {
				return c.explain(err)
			}
		}
		return r.checkSpace(ctx, repo, s, rev.Service)
	})
	return c, err
}

// chooseFitting returns the snapshot that a restore names, or the newest, unless that is in doubt.
func chooseFitting(
	ctx context.Context, repo restic.Repository, listing restic.Listing, o wire.Rollout, settings wire.Repository,
) (restic.Snapshot, error) {
	chosen, err := repository.ChooseSnapshot(listing, o.Restore.Snapshot, settings)
	if err != nil {
		return chosen, err
	}
	if o.Restore.LastInterim {
		chosen = listing.NewestSince(chosen)
	}
	if err := checkFits(repository.Describe(chosen), o.Candidate.Revision, o.Restore.Snapshot != ""); err != nil {
		return chosen, err
	}
	// restic 0.14 lists no sizes, so use the recorded size instead of running restic again
	if chosen.Is(settings.Last.ID) {
		chosen.Bytes = cmp.Or(chosen.Bytes, settings.Last.Bytes)
	}
	if o.Restore.Snapshot == "" && !o.Candidate.Revision.Service.Backup.MayShrink() {
		err = checkNotShrunk(ctx, repo, &chosen, settings)
	}
	return chosen, err
}

// checkNotShrunk returns an error if the newest backup is suspiciously small. Normally the daemon has already determined that, and passes it
// in settings.Shrunk. After a restore of the fleet's database, the daemon may not know the newest backup, so the sizes are compared here.
func checkNotShrunk(
	ctx context.Context, repo restic.Repository, newest *restic.Snapshot, settings wire.Repository,
) (err error) {
	if settings.Sound.ID != "" && !restic.HasShrunk(settings.Sound.Bytes, 0) {
		return nil // The earlier snapshot is small. 0.10.0 recorded a warning even then.
	}
	shrunk := settings.Shrunk
	unjudged := newest.Interim || settings.Restored && !newest.Is(settings.Last.ID)
	if unjudged && settings.Sound.ID != "" && newest.Dump == settings.Sound.Dump {
		if newest.Bytes == 0 {
			newest.Bytes, err = repo.Size(ctx, newest.ID)
		}
		shrunk = newest.ShrunkFrom(settings.Sound.Bytes)
	}
	if err != nil || shrunk == "" {
		return err
	}
	return fmt.Errorf("%s; name the snapshot that you want, such as %s from before the data shrank, or the newest, %s, and %s",
		shrunk, cmp.Or(settings.Sound.ID, "one"), newest.ShortID(), repository.HowToList(settings))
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
