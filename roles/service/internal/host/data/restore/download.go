// This file downloads a snapshot beside the present volumes.

package restore

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/scratch"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// fetchInto downloads what Check has chosen, and describes it in p. `running` is as for Fill.
func (r *Restores) fetchInto(ctx context.Context, o wire.Rollout, p *Replacement, running *model.Revision) (err error) {
	if p.choice.Point.IsJournal {
		err = r.fetchJournal(ctx, o, p)
	} else if p.choice.IsMoment() {
		err = r.fetchMoment(ctx, o, p, running)
	} else {
		p.Snapshot, err = r.fetch(ctx, o, p.choice)
		p.source = p.Snapshot.ID
	}
	p.filler = scratch.FillerOf(p.Snapshot)
	return err
}

// fetch downloads the snapshot of a choice, or that of a move, and returns it.
func (r *Restores) fetch(ctx context.Context, o wire.Rollout, c Choice) (model.Snapshot, error) {
	rev, dir, chosen := o.Candidate.Revision, r.Folder.Restoring(o.ID), c.Snapshot
	if o.Restore.Move {
		chosen = model.Snapshot{ID: o.Restore.Snapshot, Version: rev.Version}
	}
	download := func(ctx context.Context, repo restic.Repository, settings wire.Repository) error {
		if o.Restore.Move && r.repositories.BeginsLineage(settings) {
			listing, err := repo.List(ctx)
			if err != nil {
				return err
			}
			moved, _ := listing.Find(chosen.ID) // The download reports a missing snapshot.
			c.Descent = moved.Origin
		}
		if err := r.repositories.RecordRestore(settings, o.ID, c.Descent); err != nil {
			return err
		}
		if err := r.repositories.Download(ctx, repo, chosen.ID, dir); err != nil {
			return err
		}
		if o.Restore.Snapshot != "" || settings.Of != r.Folder.Environment() {
			return nil
		}
		return checkNotMoved(dir, chosen, rev.Service, settings.Of)
	}
	if err := r.repositories.OfRollout(ctx, o.ID, rev, download); err != nil {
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
