// This file chooses the snapshot of a restore, and refuses one that does not fit the service or the disk.

package data

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/units"
)

// choose returns the snapshot or the moment of a restore. For a move, it only shows that the repository can be read.
func (r Restores) choose(ctx context.Context, o wire.Rollout) (model.Snapshot, error) {
	var c choice
	rev := o.Candidate.Revision
	err := r.ofRollout(ctx, o.ID, rev, func(ctx context.Context, repository restic.Repository, settings wire.Repository) error {
		listing, err := r.listFor(ctx, repository, settings, o.Restore.Snapshot)
		if err != nil || o.Restore.Move {
			return err
		}
		if named, isMoment := model.ParseMoment(o.Restore.Snapshot); isMoment {
			c.moment, err = r.chooseMoment(ctx, listing, settings, o, named)
			return err
		}
		s, err := chooseFitting(ctx, repository, listing, o, settings)
		if o.Restore.EndOfLog && errors.Is(err, restic.ErrForked) {
			return fmt.Errorf("%w%s", err, r.adviseEnds(ctx, listing, settings))
		}
		if err != nil {
			return err
		}
		c.instead = describeWithMigrations(s)
		if o.Restore.EndOfLog {
			if c, err = r.chooseEnd(ctx, listing, settings, s); err != nil || c.moment != nil {
				return c.explain(err)
			}
		}
		return r.checkSpace(ctx, repository, s, rev.Service)
	})
	c.rollout = o.ID
	r.choice.Store(&c)
	return c.snapshot(), err
}

// chooseFitting returns the snapshot that a restore names, or the newest, unless that is in doubt.
func chooseFitting(
	ctx context.Context, repository restic.Repository, listing restic.Listing, o wire.Rollout, settings wire.Repository,
) (restic.Snapshot, error) {
	chosen, err := chooseSnapshot(listing, o.Restore.Snapshot, settings)
	if err != nil {
		return chosen, err
	}
	if o.Restore.LastInterim {
		chosen = listing.NewestSince(chosen)
	}
	if err := checkFits(describe(chosen), o.Candidate.Revision, o.Restore.Snapshot != ""); err != nil {
		return chosen, err
	}
	// restic 0.14 lists no sizes, so use the recorded size instead of running restic again
	if chosen.Is(settings.Last.ID) {
		chosen.Bytes = cmp.Or(chosen.Bytes, settings.Last.Bytes)
	}
	if o.Restore.Snapshot == "" && !o.Candidate.Revision.Service.Backup.MayShrink() {
		err = checkNotShrunk(ctx, repository, &chosen, settings)
	}
	return chosen, err
}

func describeWithMigrations(s restic.Snapshot) model.Snapshot {
	described := describe(s)
	described.Migrations = s.Migrations
	return described
}

// chooseSnapshot returns the snapshot with the given id, or the newest snapshot if id is "".
func chooseSnapshot(listing restic.Listing, id string, settings wire.Repository) (restic.Snapshot, error) {
	if s, found := listing.Find(id); found {
		return s, nil
	} else if id != "" && listing.Unreadable != "" {
		return s, fmt.Errorf("%s is not among the snapshots of %s that can be read (%s)", id, settings.Of, listing.Unreadable)
	} else if id != "" {
		return s, fmt.Errorf("%s is not a complete snapshot of %s; %s", id, settings.Of, howToList(settings))
	}
	s, err := listing.Choose(restic.Expectation{Origin: settings.Origin, Last: settings.Last.ID, Recorded: settings.Recorded, Restored: settings.Restored})
	switch {
	case errors.Is(err, restic.ErrNoSnapshot):
		return s, fmt.Errorf("the repository %s has no complete snapshot of %s", settings.ShownRepository(), settings.Of)
	case errors.Is(err, restic.ErrForked):
		return s, fmt.Errorf("%w; choose a snapshot, and repeat the command with its id after the environment's name", err)
	case err != nil:
		return s, fmt.Errorf("%w; name the snapshot that you want, and %s", err, howToList(settings))
	}
	return s, nil
}

func howToList(settings wire.Repository) string {
	return fmt.Sprintf("list them with: forgeyard env backup %s --list", settings.Of)
}

// checkNotShrunk returns an error if the newest backup is suspiciously small. Normally the daemon has already determined that, and passes it
// in settings.Shrunk. After a restore of the fleet's database, the daemon may not know the newest backup, so the sizes are compared here.
func checkNotShrunk(ctx context.Context, repository restic.Repository, newest *restic.Snapshot, settings wire.Repository) (err error) {
	if settings.Sound.ID != "" && !restic.HasShrunk(settings.Sound.Bytes, 0) {
		return nil // The earlier snapshot is small. 0.10.0 recorded a warning even then.
	}
	shrunk := settings.Shrunk
	unjudged := newest.Interim || settings.Restored && !newest.Is(settings.Last.ID)
	if unjudged && settings.Sound.ID != "" && newest.Dump == settings.Sound.Dump {
		if newest.Bytes == 0 {
			newest.Bytes, err = repository.Size(ctx, newest.ID)
		}
		shrunk = newest.ShrunkFrom(settings.Sound.Bytes)
	}
	if err != nil || shrunk == "" {
		return err
	}
	return fmt.Errorf("%s; name the snapshot that you want, such as %s from before the data shrank, or the newest, %s, and %s",
		shrunk, cmp.Or(settings.Sound.ID, "one"), newest.ShortID(), howToList(settings))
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
func (r Restores) checkSpace(
	ctx context.Context, repository restic.Repository, s restic.Snapshot, service model.Service,
) error {
	free, err := r.Machine.DiskFree(string(r.Folder))
	if s.Bytes = cmp.Or(s.Bytes, s.Move); err == nil && s.Bytes == 0 {
		s.Bytes, err = repository.Size(ctx, s.ID)
	}
	if err != nil {
		return err
	}
	// The estimate leaves the live volumes out, because a harmful migration may be what has made them large.
	if disk, _ := needs(describe(s), service, 0); s.Dump && disk+r.loadSpare() > free {
		return fmt.Errorf("the snapshot %s needs at least %s for its dump and the loaded data, and the disk of %s has "+
			"only %s free; free some space, or restore on another host",
			s.ShortID(), units.Bytes(disk+r.loadSpare()), r.Folder, units.Bytes(free))
	}
	if s.Bytes+spareSpace <= free {
		return nil
	}
	if least, err := repository.LeastSpace(ctx, s.ID, s.Bytes); err != nil || least+spareSpace <= free {
		return err
	}
	return errNoRoom(s.ShortID(), s.Bytes, r.Folder, free)
}

func errNoRoom(id string, bytes int64, f folder.Folder, free int64) error {
	return fmt.Errorf("the snapshot %s has %s, and the disk of %s has only %s free; "+
		"free some space, or restore on another host", id, units.Bytes(bytes), f, units.Bytes(free))
}
