// This file implements the destination host's part of restoring or moving an environment's data. The
// host chooses a backup snapshot, and downloads it next to the current volumes.

package data

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/units"
)

const (
	// spareSpace is the disk space, in bytes, that downloading a snapshot must leave free for running services.
	spareSpace = 64 << 20
	// watchSpaceEvery is how often the free space is measured during a download.
	watchSpaceEvery = 200 * time.Millisecond
)

// Restores prepares and downloads the snapshots of restores and moves. It is safe for concurrent use.
type Restores struct{ *repositories }

// Prepare checks a restore or a move of data as far as possible without stopping the service. For a
// restore, it returns the backup to use. For a move it returns none, because that backup is taken later.
func (r Restores) Prepare(ctx context.Context, o wire.Rollout) (model.Snapshot, error) {
	if err := volumes.CheckSwap(r.Folder); err != nil {
		return model.Snapshot{}, err
	}
	if p := r.earlier(o); p != nil {
		return p.Snapshot, nil
	}
	defer r.Slot.Preempt(ctx, "a restore")()
	var chosen restic.Snapshot
	err := r.ofRollout(ctx, o.ID, o.Candidate.Revision, func(ctx context.Context, repository restic.Repository, settings wire.Repository) error {
		listing, err := repository.List(ctx)
		if err != nil || o.Restore.Move {
			return err
		}
		if chosen, err = chooseSnapshot(listing, o.Restore.Snapshot, settings); err != nil {
			return err
		}
		if err := checkFits(describe(chosen), o.Candidate.Revision, o.Restore.Snapshot != ""); err != nil {
			return err
		}
		if chosen.Is(settings.Last.ID) { // restic 0.14 lists no sizes, so use the recorded size instead of running restic again
			chosen.Bytes = cmp.Or(chosen.Bytes, settings.Last.Bytes)
		}
		if o.Restore.Snapshot == "" && !o.Candidate.Revision.Service.Backup.MayShrink() {
			if err := checkNotShrunk(ctx, repository, &chosen, settings); err != nil {
				return err
			}
		}
		return r.checkSpace(ctx, repository, chosen, o.Candidate.Revision.Service)
	})
	described := describe(chosen)
	described.Migrations = chosen.Migrations
	return described, err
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
	if forgotten := settings.Restored && !newest.Is(settings.Last.ID); forgotten && settings.Sound.ID != "" && newest.Dump == settings.Sound.Dump {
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
	return fmt.Errorf("the snapshot %s has %s, and the disk of %s has only %s free; free some space, or restore on another host",
		s.ShortID(), units.Bytes(s.Bytes), r.Folder, units.Bytes(free))
}

// Fetch downloads a backup snapshot into a folder beside the current volumes, and returns the snapshot. Pass it the snapshot that Prepare returned.
func (r Restores) Fetch(ctx context.Context, o wire.Rollout, chosen model.Snapshot) (model.Snapshot, error) {
	defer r.Slot.Preempt(ctx, "a restore")()
	rev, dir := o.Candidate.Revision, r.Folder.Restoring(o.ID)
	if o.Restore.Move {
		chosen = model.Snapshot{ID: o.Restore.Snapshot, Version: rev.Version}
	}
	err := r.ofRollout(ctx, o.ID, rev, func(ctx context.Context, repository restic.Repository, settings wire.Repository) error {
		if err := r.recordRestore(ctx, repository, settings, o.ID, chosen.ID); err != nil {
			return err
		}
		if err := r.downloadInto(ctx, repository, chosen.ID, dir); err != nil {
			return err
		}
		if o.Restore.Snapshot != "" || settings.Of != r.Folder.Environment() {
			return nil
		}
		return checkNotMoved(dir, chosen, rev.Service, settings.Of)
	})
	if err != nil {
		return chosen, err
	}
	return chosen, checkDownload(dir, chosen, rev.Service, o.Restore.Move)
}

// checkNotMoved returns an error if a server's own newest snapshot is of a database elsewhere. That happens after a
// recovery from a backup of the fleet that is older than env replicate. Only the downloaded files show it.
func checkNotMoved(dir string, newest model.Snapshot, s model.Service, environment string) error {
	mark := filepath.Join(dir, folder.VolumesName, model.DumpsVolume, dumps.ExternalFile)
	if _, err := os.Lstat(mark); err != nil || !newest.Dump || s.Backup.Kind != model.BackupPostgres {
		return nil
	}
	return fmt.Errorf("the newest snapshot, %s, was taken after %s had moved to another server, which may have newer "+
		"rows; to go on using that server, give the applications its URL, and add it under another name with "+
		"recipe postgres --external; to do without those rows, name the snapshot: forgeyard env restore %[2]s %[1]s",
		newest.ID, environment)
}

// downloadInto replaces dir with the files of a snapshot.
func (r Restores) downloadInto(ctx context.Context, repository restic.Repository, snapshot, dir string) error {
	if err := errors.Join(r.Machine.RemoveRestored(ctx, dir), os.MkdirAll(r.Folder.Restoring(), 0o700)); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	r.Loop.Go(func() { r.watchSpace(ctx, cancel) })
	return repository.Restore(ctx, snapshot, dir)
}

// checkDownload returns an error unless dir has the volumes that a service needs of a snapshot.
func checkDownload(dir string, snapshot model.Snapshot, s model.Service, move bool) error {
	needed := s.Backup.Copies()
	if replacesDump := !snapshot.Dump && s.Backup.Loads(); move || replacesDump || len(needed) == 0 {
		needed = s.VolumeNames()
	}
	fetched, err := volumes.CheckFetched(dir)
	if i := slices.IndexFunc(needed, func(name string) bool { return !slices.Contains(fetched, name) }); err == nil && i >= 0 {
		err = fmt.Errorf("the snapshot %s has no volume %s, so the service would start on an empty volume; restore the snapshot with --version %s",
			snapshot.ID, needed[i], cmp.Or(snapshot.Version, "VERSION"))
	}
	return err
}

// watchSpace cancels a download before it fills the disk that running services use. It is needed because checkSpace knows only a lower bound of the size.
func (r Restores) watchSpace(ctx context.Context, cancel context.CancelCauseFunc) {
	for backoff.Sleep(ctx, watchSpaceEvery) == nil {
		if free, err := r.Machine.DiskFree(string(r.Folder)); err == nil && free < spareSpace {
			cancel(fmt.Errorf("the snapshot does not fit on the disk of %s; free some space, or choose another host", r.Folder))
		}
	}
}
