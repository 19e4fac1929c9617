// This file downloads a snapshot beside the present volumes.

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
)

const (
	// spareSpace is the disk space, in bytes, that downloading a snapshot must leave free for running services.
	spareSpace = 64 << 20
	// watchSpaceEvery is how often the free space is measured during a download.
	watchSpaceEvery = 200 * time.Millisecond
)

// fetchInto downloads what Check has chosen, and describes it in p.
func (r Restores) fetchInto(ctx context.Context, o wire.Rollout, chosen model.Snapshot, p *Replacement) (err error) {
	if !model.IsMoment(chosen.ID) {
		p.Snapshot, err = r.fetch(ctx, o, chosen)
		p.filler = fillerOf(p.Snapshot)
		return err
	}
	m := r.choiceOf(o.ID).moment
	if m == nil { // The check has relied on the files of an earlier rollout, or an earlier keeper has made it.
		if chosen, err = r.choose(ctx, o); err != nil {
			return err
		}
		return r.fetchInto(ctx, o, chosen, p)
	}
	result, err := r.fetchMoment(ctx, o, m)
	p.Snapshot, p.filler = result.snapshot, result.filler
	p.warn(result.warning)
	return err
}

// fetch downloads the snapshot that Check has returned, or that of a move, and returns it.
func (r Restores) fetch(ctx context.Context, o wire.Rollout, chosen model.Snapshot) (model.Snapshot, error) {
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
