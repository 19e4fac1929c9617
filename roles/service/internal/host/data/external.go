// This file backs up a database elsewhere, and takes the steps of its restore. The hosts hold only its last dump.

package data

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/tail"
	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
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

// elsewhere is the location of a database on a server that the fleet reaches through a URL.
type elsewhere struct{ *Backups }

func (elsewhere) stopsWithEnvironment() bool { return false }

// open returns the database of a revision.
func (e elsewhere) open(rev model.Revision) (dumps.Database, error) {
	values, err := e.Secrets.Values(rev)
	if err != nil {
		return dumps.Database{}, err
	}
	return dumps.Open(rev.Service, *rev.External, values[rev.External.URLSecret])
}

func (e elsewhere) dumpCommand(job tasks.BackupJob) (argv []string, env map[string]string, err error) {
	db, err := e.open(job.Revision)
	if err != nil {
		return nil, nil, err
	}
	if discarded := job.Repository.Discarded; discarded != nil {
		return db.DumpAside(discarded.Rollout), db.Env(), nil
	}
	return db.Dump(), db.Env(), nil
}

// discarded dumps the replaced database first.
func (e elsewhere) discarded(ctx context.Context, job tasks.BackupJob, _ string) (restic.Contents, error) {
	c := restic.Contents{Paths: volumePaths(job.Revision.Service.Backup.Copies()), Dump: true}
	_, err := e.dump(ctx, job, c.Paths)
	return c, err
}

// restoreStep is one run of model.RestoreTask.
type restoreStep struct {
	*Backups
	wire.RestoreStep
	job tasks.BackupJob
	db  dumps.Database
}

func (e elsewhere) takeRestoreStep(ctx context.Context, job tasks.BackupJob) (*wire.BackupResult, error) {
	if job.Repository.Restore == nil {
		return nil, errNoRestoreStep
	}
	db, err := e.open(job.Revision)
	if err != nil {
		return nil, err
	}
	s := restoreStep{Backups: e.Backups, RestoreStep: *job.Repository.Restore, job: job}
	s.db = db.As(dumps.ID{Owner: e.ownerIn(job.Repository), Restore: s.Rollout, Contents: s.Contents})
	var outcome wire.RestoreOutcome
	switch s.Action {
	case wire.LoadDatabase:
		outcome, err = s.load(ctx)
	case wire.SwitchDatabase:
		outcome, err = renameSwitch{s}.commit(ctx)
	default:
		outcome, err = renameSwitch{s}.cancel(ctx)
	}
	if code := exitCodeOf(err); code != 0 {
		outcome.Interrupted, outcome.Survived = code == dumps.ExitInterrupted, code == dumps.ExitSurvived
	}
	outcome.Interrupted = outcome.Interrupted || errors.Is(err, uplink.ErrLost)
	return &wire.BackupResult{Repository: job.Repository.Repository, Restore: &outcome}, err
}

// exitCodeOf returns the exit code of the command that an error is about, or 0.
func exitCodeOf(err error) int {
	exit, _ := errors.AsType[process.ExitError](err)
	return exit.Code
}

// scriptError is a script's own account of its failure.
type scriptError struct {
	said  string
	cause error
}

func (e scriptError) Error() string { return cmp.Or(e.said, e.cause.Error()) }
func (e scriptError) Unwrap() error { return e.cause }

// run runs one of the database's commands, and returns its output, even after a failure.
func (s restoreStep) run(ctx context.Context, argv []string) ([]byte, error) {
	answer, complaint := tail.New(maxAnswer), tail.New(1000)
	err := s.Runner.Run(ctx, s.job.Revision, process.Command{
		Purpose: process.Task, Name: s.job.Task, Argv: argv, Env: s.db.Env(), Until: s.job.Until, Disposable: true,
		Started: func() {}, Copy: s.job.Log,
		Attached: &process.Attachment{Input: strings.NewReader(""), Output: answer, Errors: complaint},
	}, new(output.Tail))
	switch {
	case err == nil:
		return answer.Bytes(), nil
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	}
	said := strings.TrimPrefix(strings.TrimSpace(string(complaint.Bytes())), "error: ")
	return answer.Bytes(), scriptError{said, err}
}

// load checks the server, downloads a snapshot in the place of the last dump, and fills and verifies a second database.
func (s restoreStep) load(ctx context.Context) (outcome wire.RestoreOutcome, err error) {
	if _, err := s.run(ctx, s.db.Check(s.IfEmpty)); err != nil {
		return outcome, err
	}
	defer s.Slot.Preempt(ctx, "a restore")()
	unlock, err := s.lock(ctx)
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
	var files laid
	err = s.use(s.job.Repository, s.job.Revision, s.job.Task, s.job.Log, func(r restic.Repository) (err error) {
		files, err = s.download(ctx, r)
		return err
	})
	if outcome.Snapshot, outcome.Origin = files.snapshot, files.origin; err != nil {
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
	outcome.Warning = strings.Trim(files.warning+"; "+outcome.Warning, "; ")
	return outcome, err
}

// download puts the dump of the snapshot or of the moment into the volume.
func (s restoreStep) download(ctx context.Context, repository restic.Repository) (files laid, err error) {
	settings := s.job.Repository
	listing, err := repository.List(ctx)
	if err != nil {
		return files, err
	}
	if named, isMoment := model.ParseMoment(s.Snapshot); isMoment {
		m, err := s.planNamed(ctx, listing, settings, s.Rollout, named)
		if err != nil {
			return files, err
		}
		if files, err = s.downloadMoment(ctx, repository, m); s.beginsHistory(settings) {
			files.origin = s.newestOrigin(listing, settings)
		}
		return files, err
	}
	chosen, err := s.choose(ctx, repository, listing)
	if err != nil {
		return files, err
	}
	snapshot := describeWithMigrations(chosen)
	if s.Snapshot == "" && settings.Restored && snapshot.Database != "" {
		files, err = s.downloadEnd(ctx, repository, chosen)
	}
	if err == nil && files.snapshot.ID == "" {
		files.snapshot, err = snapshot, s.downloadSnapshot(ctx, repository, snapshot, chosen.ID)
	}
	if s.beginsHistory(settings) {
		files.origin = chosen.Origin
	}
	return files, err
}

func (s restoreStep) downloadSnapshot(
	ctx context.Context, repository restic.Repository, snapshot model.Snapshot, id string,
) error {
	if err := s.checkServerDisk(model.RoomToLoad(snapshot)); err != nil {
		return err
	}
	dir, volume := s.Folder.Restoring(s.Rollout), s.Folder.Volumes(model.DumpsVolume)
	if err := s.Machine.RemoveRestored(ctx, volume); err != nil {
		return err
	}
	if err := (Restores{s.repositories}).downloadInto(ctx, repository, id, dir); err != nil {
		return err
	}
	if err := checkDownload(dir, snapshot, s.job.Revision.Service, false); err != nil {
		return err
	}
	return os.Rename(filepath.Join(dir, folder.VolumesName, model.DumpsVolume), volume)
}

func (s restoreStep) choose(
	ctx context.Context, repository restic.Repository, listing restic.Listing,
) (chosen restic.Snapshot, err error) {
	if chosen, err = chooseSnapshot(listing, s.Snapshot, s.job.Repository); err != nil {
		return chosen, err
	}
	if !chosen.Dump {
		return chosen, fmt.Errorf("the snapshot %s holds a server's files, and a database elsewhere needs a dump; %s",
			chosen.ShortID(), howToList(s.job.Repository))
	}
	if chosen.Bytes == 0 {
		chosen.Bytes, err = repository.Size(ctx, chosen.ID)
	}
	if err == nil && s.Snapshot == "" && !s.job.Revision.Service.Backup.MayShrink() {
		err = checkNotShrunk(ctx, repository, &chosen, s.job.Repository)
	}
	return chosen, err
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
	for backoff.Sleep(ctx, watchSpaceEvery) == nil {
		if err := s.checkServerDisk(0); err != nil {
			cancel(err)
		}
	}
}
