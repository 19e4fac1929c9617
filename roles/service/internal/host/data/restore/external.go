// This file takes the steps of the restore of an external database. The steps that switch may be repeated.

package restore

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/repository"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/scratch"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/uplink"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/units"
)

const (
	// serverSpare is the space that a restore leaves on the server's disk, which the fleet's own database may share.
	serverSpare = 1 << 30
)

// switchLimit limits the step that renames or drops a database.
const switchLimit = 2 * time.Minute

// restoreStep is one run of model.RestoreTask.
type restoreStep struct {
	*Restores
	wire.RestoreStep
	job tasks.BackupJob
	db  dumps.Database
}

// TakeStep runs model.RestoreTask. Its result says even after a failure whether it may be repeated.
func (r *Restores) TakeStep(ctx context.Context, job tasks.BackupJob) (*wire.BackupResult, error) {
	if job.Repository.Restore == nil || job.Revision.External == nil {
		return nil, errors.New("only the restore of an external database can run this task")
	}
	db, err := r.OpenExternal(job.Revision)
	if err != nil {
		return nil, err
	}
	s := restoreStep{Restores: r, RestoreStep: *job.Repository.Restore, job: job}
	s.db = db.As(dumps.ID{Owner: r.Owner(job.Repository), Restore: s.Rollout, Contents: s.Contents})
	var outcome wire.RestoreOutcome
	switch s.Action {
	case wire.LoadDatabase:
		outcome, err = s.load(ctx)
	case wire.SwitchDatabase:
		outcome, err = s.commit(ctx)
	default:
		outcome, err = s.cancel(ctx)
	}
	if code := workspace.ExitCode(err); code != 0 {
		outcome.Interrupted, outcome.Survived = code == dumps.ExitInterrupted, code == dumps.ExitSurvived
	}
	outcome.Interrupted = outcome.Interrupted || errors.Is(err, uplink.ErrLost)
	return &wire.BackupResult{Repository: job.Repository.Repository, Restore: &outcome}, err
}

func (s restoreStep) run(ctx context.Context, argv []string) ([]byte, error) {
	return s.RunExternal(ctx, s.job, s.db, argv)
}

// load checks the server, downloads a snapshot in the place of the last dump, and fills and verifies a second database.
func (s restoreStep) load(ctx context.Context) (outcome wire.RestoreOutcome, err error) {
	if _, err := s.run(ctx, s.db.Check(s.IfEmpty)); err != nil {
		return outcome, err
	}
	defer s.slot.Preempt(ctx, "a restore")()
	unlock, err := s.repositories.Lock(ctx)
	if err != nil {
		return outcome, err
	}
	defer unlock()
	defer func() {
		for _, dir := range []string{s.Folder.Restoring(s.Rollout), s.Folder.Volumes(model.DumpsVolume)} {
			if err := s.Machine.RemoveRestored(context.WithoutCancel(ctx), dir); err != nil {
				s.Logger.Warn("cannot delete the download of a restore", "err", err)
			}
		}
	}()
	var files download
	err = s.repositories.Use(s.job.Repository, s.job.Revision, s.job.Task, s.job.Log, func(
		r restic.Repository,
	) (err error) {
		files, err = s.download(ctx, r)
		return err
	})
	if outcome.Snapshot, outcome.Origin = files.Snapshot, files.origin; err != nil {
		return outcome, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	s.Loop.Go(func() { s.watchServerDisk(ctx, cancel) })
	said, err := s.run(ctx, s.db.Load(s.IfEmpty))
	if err != nil {
		return outcome, err
	}
	outcome.Loaded, outcome.Warning, err = dumps.ReadLoaded(said)
	outcome.Warning = strings.Trim(files.Warning+"; "+outcome.Warning, "; ")
	return outcome, err
}

// download is the dump that a step has put into the volume.
type download struct {
	scratch.Laid
	origin restorepoint.Origin // see wire.RestoreOutcome
}

// download puts the dump of the snapshot or of the moment into the volume.
func (s restoreStep) download(ctx context.Context, repo restic.Repository) (files download, err error) {
	settings, target := s.job.Repository, wire.Restore{Snapshot: s.Snapshot}.Target()
	catalogue, err := s.repositories.ReadCatalogue(ctx, repo, repository.Request{
		Settings: settings, Target: target, DoubtsShrunk: !s.job.Revision.Service.Backup.MayShrink(),
	})
	if err != nil {
		return files, err
	}
	chosen, err := chooseInAnyWAL(ctx, repo, catalogue, s.Rollout)
	// The fleet's WAL does not depend on a dump that is in doubt.
	doubted, isDoubted := errors.AsType[restorepoint.Doubted](err)
	if isDoubted {
		chosen.Point, chosen.Descent = doubted.Snapshot, doubted.Snapshot.Origin
		chosen.Stored = catalogue.Listing.SnapshotOf(doubted.Snapshot)
	} else if err != nil {
		return files, err
	}
	refusal := err
	if chosen.IsMoment() {
		chosen.Descent = s.repositories.NewestOrigin(catalogue.Listing, settings)
		files.Laid, err = s.downloadMoment(ctx, repo, chosen)
	} else {
		files.Laid, err = s.downloadNewest(ctx, repo, chosen, refusal)
	}
	if s.repositories.BeginsLineage(settings) {
		files.origin = chosen.Descent
	}
	return files, err
}

// downloadNewest downloads a dump, or after a recovery the end of the fleet's WAL if that is newer. `refusal` says why
// the dump must not be taken, or is nil.
func (s restoreStep) downloadNewest(
	ctx context.Context, repo restic.Repository, chosen repository.Choice, refusal error,
) (files scratch.Laid, err error) {
	snapshot := repository.DescribeWithMigrations(chosen.Stored)
	if s.Snapshot == "" && s.job.Repository.Restored && snapshot.Database != "" {
		if files, err = s.downloadEnd(ctx, repo, chosen.Point, snapshot); err != nil || files.Snapshot.ID != "" {
			return files, err
		}
	}
	switch {
	case refusal != nil:
		return files, refusal
	case !snapshot.Dump:
		return files, fmt.Errorf("the snapshot %s holds a server's files, and an external database needs a dump; %s",
			snapshot.ID, repository.HowToList(s.job.Repository))
	case snapshot.Bytes == 0:
		if snapshot.Bytes, err = repo.Size(ctx, chosen.Stored.ID); err != nil {
			return files, err
		}
	}
	files.Snapshot = snapshot
	return files, s.downloadSnapshot(ctx, repo, snapshot, chosen.Stored.ID)
}

func (s restoreStep) downloadSnapshot(
	ctx context.Context, repo restic.Repository, snapshot model.Snapshot, id string,
) error {
	if err := s.checkServerDisk(model.RoomToLoad(snapshot)); err != nil {
		return err
	}
	dir, volume := s.Folder.Restoring(s.Rollout), s.Folder.Volumes(model.DumpsVolume)
	if err := s.Machine.RemoveRestored(ctx, volume); err != nil {
		return err
	}
	if err := s.repositories.Download(ctx, repo, id, dir); err != nil {
		return err
	}
	if err := checkDownload(dir, snapshot, s.job.Revision.Service, false); err != nil {
		return err
	}
	return os.Rename(filepath.Join(dir, folder.VolumesName, model.DumpsVolume), volume)
}

// checkServerDisk returns an error if this host has the server's disk, and that lacks room for so many bytes.
func (s restoreStep) checkServerDisk(needed int64) error {
	dir := s.job.Revision.External.Disk
	if _, err := os.Stat(dir); err != nil {
		return nil
	}
	if free, err := s.Machine.DiskFree(dir); err == nil && free < needed+serverSpare {
		return fmt.Errorf("the second database needs %s more on the server's disk, and %s has only %s free; "+
			"free some space on each of its machines", units.Bytes(needed+serverSpare), dir, units.Bytes(free))
	}
	return nil
}

func (s restoreStep) watchServerDisk(ctx context.Context, cancel context.CancelCauseFunc) {
	for backoff.Sleep(ctx, workspace.WatchSpaceEvery) == nil {
		if err := s.checkServerDisk(0); err != nil {
			cancel(err)
		}
	}
}

// commit gives the second database the application's name.
func (s restoreStep) commit(ctx context.Context) (wire.RestoreOutcome, error) {
	return s.settle(ctx, s.db.Switch(s.RestoreStep))
}

// cancel drops the second database, unless it has that name by now.
func (s restoreStep) cancel(ctx context.Context) (wire.RestoreOutcome, error) {
	return s.settle(ctx, s.db.Drop(s.RestoreStep))
}

func (s restoreStep) settle(ctx context.Context, argv []string) (outcome wire.RestoreOutcome, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, switchLimit, fmt.Errorf("it did not end within %s", switchLimit))
	defer cancel()
	said, err := s.run(ctx, argv)
	if err != nil {
		return wire.RestoreOutcome{Interrupted: ctx.Err() != nil}, err
	}
	outcome.Switched, outcome.Warning, err = dumps.ReadSwitched(said)
	if outcome.Switched && s.Loaded.Old != 0 {
		outcome.Aside = s.db.Aside(s.Rollout)
	}
	return outcome, err
}
