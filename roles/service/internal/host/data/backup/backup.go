// Package backup stores an environment's data: dumps, snapshots, interim snapshots, base backups and restore points. It
// also backs up the data that a restore has discarded, and copies the volumes of a move.
//
// This file runs the tasks, and takes the ordinary backup.
package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/repository"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	// rereadEvery is how often a backup rereads all files, even those that look unchanged. This is needed because a write
	// through mmap may not update a file's timestamps. The interval is less than a day, so a daily backup always rereads them.
	rereadEvery = 23 * time.Hour
	// maxStops limits the retries of a backup that stops the service and then finds the backup repository locked by another restic process.
	maxStops = 3
)

// Backups runs the backups of one environment. Only the environment's loop calls Follow, Advance and Report.
type Backups struct {
	workspace.Workspace
	repositories *repository.Opener
	wal          *WAL
	databases    *Databases
	changes      *ChangeWatch
	pause        *pause // only the environment's loop may access it

	// The following fields are guarded by the lock of the repositories.
	rereadAt  time.Time
	damage    string // the damage that the last check found
	checkedAt time.Time
	// shrunk is the warning, if any, that a backup is much smaller than before.
	shrunk string
}

// New returns the Backups of an environment.
func New(w workspace.Workspace, repositories *repository.Opener, wal *WAL, d *Databases, c *ChangeWatch) *Backups {
	return &Backups{Workspace: w, repositories: repositories, wal: wal, databases: d, changes: c}
}

// Run runs any task of model.Backup except a drill and a step of a restore. It is safe for concurrent use.
func (b *Backups) Run(ctx context.Context, job tasks.BackupJob) (result *wire.BackupResult, err error) {
	if job.Task == model.BackupPointTask { // It does not wait for a backup that is running.
		if result, err = b.markPoint(ctx, job); err == nil || ctx.Err() != nil {
			return result, err
		}
		_, _ = fmt.Fprintf(job.Log, "== a backup takes the place of the restore point: %v\n", err)
		job.Task = model.BackupTask
	}
	job.Stopped = job.Stopped && job.Revision.External == nil // An external database goes on changing.
	began := time.Now()
	unlock, err := b.repositories.Lock(ctx)
	if err != nil {
		return nil, err
	}
	defer unlock()
	// Use this host's own result of the last repository check, because the daemon has not stored that result yet, or cannot store it.
	if b.checkedAt.After(began) || job.Repository.Origin.Fleet == "" {
		job.Repository.Damage = b.damage
	}
	if job.Task == model.BackupTask || job.Task == model.BackupBaseTask || job.Task == model.BackupInterimTask {
		if job.Repository.Origin, err = b.repositories.ContinueLineage(ctx, job.Repository, job.Revision); err != nil {
			return nil, err
		}
	} else if job.Repository.Recorded.Fleet != "" && !job.Repository.Restored {
		// Set the origin for a check of the restic repository too, because the check deletes this fleet's partial snapshots.
		job.Repository.Origin = job.Repository.Recorded
	}
	err = b.repositories.Use(job.Repository, job.Revision, job.Task, job.Log, func(repo restic.Repository) (err error) {
		switch job.Task {
		case model.BackupInitTask:
			return b.initRepository(ctx, repo, job)
		case model.BackupBaseTask:
			result, err = b.runBase(ctx, repo, job)
			return err
		case model.BackupInterimTask:
			result, err = b.backUpChanges(ctx, repo, job)
			return err
		case model.BackupCheckTask: // after a failed check, read all data, because a sample could miss the damage
			b.expireOwnLog(ctx, repo, job)
			return repo.Check(ctx, job.Repository.Damage != "")
		}
		if job.Repository.Discarded != nil {
			result, err = b.backUpDiscarded(ctx, repo, job)
			return err
		}
		result, err = b.backUpWithBase(ctx, repo, job)
		return err
	})
	sound := err == nil || errors.Is(err, restic.ErrNotFreed)
	if job.Task == model.BackupCheckTask && (sound || errors.Is(err, restic.ErrDamaged)) {
		b.damage, b.checkedAt = "", time.Now()
		if appendOnly := errors.Is(err, restic.ErrAppendOnly) && job.Repository.Keep == (model.Keep{}); sound && appendOnly {
			_, err = fmt.Fprintln(job.Log, model.LogWarning+"the repository is sound, but refuses to delete files, so free its unused space on its server")
		} else if !sound {
			b.damage = err.Error()
		}
		result = &wire.BackupResult{Repository: job.Repository.Repository, Checked: true, Damage: b.damage}
	}
	return result, err
}

// backUp takes a backup. If the backup was stored but a later step failed, it returns both a result and an error.
func (b *Backups) backUp(ctx context.Context, repo restic.Repository, job tasks.BackupJob) (*wire.BackupResult, error) {
	settings, began := job.Repository, time.Now()
	reread := time.Since(b.rereadAt) >= rereadEvery || settings.Damage != ""
	end := b.changes.begin(ctx, job)
	c, err := b.take(ctx, repo, job, reread)
	end(err == nil)
	if err != nil {
		// Make the next backup read all files again. restic might otherwise skip files by comparing them with this failed backup's partial snapshot.
		b.rereadAt = time.Time{}
		return nil, err
	}
	if reread {
		b.rereadAt = began
	}
	if settings.Sound.ID != "" && !job.Stopped { // Clear the warning that the backup has shrunk. It is set again if the new snapshot is also too small.
		settings.Shrunk = ""
	}
	mayShrink := job.Revision.Service.Backup.MayShrink()
	if mayShrink {
		settings.Shrunk, b.shrunk = "", ""
	}
	settings.Shrunk = cmp.Or(settings.Shrunk, b.shrunk)
	policy := restic.Retention{Keep: restic.Keep(settings.Keep), Pinned: settings.Pinned, Wait: settings.Problem(settings.Of) != "" || c.killed != ""}
	if mayShrink {
		policy.Baseline = new(int64)
	} else if settings.Sound.ID != "" {
		policy.Baseline = &settings.Sound.Bytes
	} else if settings.Last.ID != "" && settings.Last.Dump == c.snapshot.Dump {
		// A record from before 0.7.0 names no sound backup, so compare with the size of the last one.
		policy.Baseline = &settings.Last.Bytes
	}
	for _, saved := range savedFolders(b.Folder) { // A folder is deleted only while its snapshot exists.
		policy.Pinned = append(policy.Pinned, saved.Snapshot)
	}
	outcome, err := restic.Conclude(ctx, repo, c.snapshot, policy)
	if len(outcome.Snapshots) == 0 {
		return nil, err
	}
	var dropped []string
	if err == nil && !policy.Wait && !settings.Extra && outcome.Shrunk == "" {
		b.deleteSaved(ctx, job, outcome.Snapshots)
		dropped = b.dropExpired(ctx, job, outcome.Snapshots)
	}
	result := &wire.BackupResult{
		Repository: settings.Repository, Taken: repository.Describe(c.snapshot), Took: time.Since(began),
		Shrunk: cmp.Or(b.shrunk, outcome.Shrunk), Oversized: job.Stopped, MayShrink: mayShrink,
		SQLite: c.databases, Dropped: dropped,
	}
	result.Taken.DatabaseBytes, result.Versioning = c.databaseBytes, b.versioning(ctx, settings)
	result.Snapshots, result.Older = describeNewest(outcome.Snapshots)
	result.Origin, result.Fork = settings.Origin, outcome.Fork
	if advice := wire.ForkAdvice(result.Fork, settings.Of); advice != "" {
		_, _ = fmt.Fprintf(job.Log, model.LogWarning+"%s\n", advice)
	}
	settings.Shrunk = cmp.Or(settings.Shrunk, outcome.Shrunk)
	b.shrunk = ""
	if settings.Origin.Fleet == "" {
		b.shrunk = settings.Shrunk
	}
	if problem := settings.Problem(settings.Of); problem != "" {
		return result, errors.New("the backup was stored, but " + problem)
	}
	if c.killed != "" {
		return result, fmt.Errorf("the snapshot %s may lack the last writes, so no older snapshot is deleted: %s", result.Taken.ID, c.killed)
	}
	return result, err
}

// taken is the result of taking a backup snapshot.
type taken struct {
	snapshot restic.Snapshot
	killed   string // killed explains that the service had to be killed, so the backup may lack its last writes. It is empty otherwise.
	// databases is the number of SQLite databases in the snapshot, without the damaged ones.
	databases int
	// databaseBytes is explained in model.Snapshot.
	databaseBytes int64
}

// backupPaths returns the folders that the backup of a running service copies.
func backupPaths(s model.Service) []string {
	if copied := s.Backup.Copies(); len(copied) > 0 {
		return workspace.VolumePaths(copied)
	}
	return append(workspace.VolumePaths(s.VolumeNames()), folder.DataName)
}

// take backs up the service's files and returns the restic snapshot. To get consistent files, it uses
// the method configured in service.yaml, such as a dump.
func (b *Backups) take(
	ctx context.Context, repo restic.Repository, job tasks.BackupJob, reread bool,
) (t taken, err error) {
	s := job.Revision.Service
	contents := restic.Contents{
		Version: job.Revision.Version, Paths: backupPaths(s), Extra: job.Repository.Extra, Reread: reread,
		Migrations: job.Repository.Migrations,
	}
	contents.Dump = len(s.Backup.Copies()) > 0 && s.Backup.Loads()
	switch {
	case job.Stopped: // the stopped service cannot produce a dump, but its files do not change and can be copied as they are
		contents.Paths, contents.Dump, contents.Reread = workspace.AllPaths(b.Folder), false, true
		if killed := b.Runner.KilledSince(time.Time{}); killed != "" {
			_, _ = fmt.Fprintf(job.Log, model.LogWarning+"the files may lack the last writes: %s\n", killed)
		}
		t, err = b.whilePaused(ctx, job, func(ctx context.Context) (taken, error) {
			return b.backUpChecked(ctx, repo, job, contents, "")
		})
	case s.Backup.Stop:
		t, err = b.copyWithStop(ctx, repo, job, contents)
	default:
		var said []string
		if contents.Dump {
			contents.Began = time.Now().UTC()
		}
		if err = s.CheckCopyIsSafe(); err == nil && s.Backup.Dumps() {
			said, err = b.dump(ctx, job, contents.Paths)
		}
		if job.Revision.External != nil {
			contents.Database = dumps.ReadOrigin(said)
		}
		if err == nil {
			t, err = b.copyLive(ctx, repo, job, contents)
		}
		t.databaseBytes = dumps.ReadSize(said)
	}
	if now, changed := errors.AsType[otherRevision](err); changed {
		job.Revision, job.Stopped = now.Revision, false
		return b.take(ctx, repo, job, reread)
	}
	return t, err
}

// copyWithStop backs up the volumes in two passes. The first waits for restic's locks and uploads most
// of the data while the service runs. The service is stopped only for the second pass.
func (b *Backups) copyWithStop(
	ctx context.Context, repo restic.Repository, job tasks.BackupJob, contents restic.Contents,
) (taken, error) {
	contents.Partial = true
	for stops := 1; ; stops++ {
		first, err := repo.Backup(ctx, contents)
		if err != nil {
			return taken{}, err
		}
		t, err := b.whilePaused(ctx, job, func(ctx context.Context) (taken, error) {
			return b.backUpChecked(ctx, repo, job, finalCopy(b.Folder, contents, first), "")
		})
		if !errors.Is(err, restic.ErrLocked) || stops == maxStops {
			return t, err
		}
	}
}

// describeNewest describes as many snapshots as a backup's result may list, and counts the others.
func describeNewest(all []restic.Snapshot) (listed []model.Snapshot, older int) {
	all = slices.DeleteFunc(all, func(s restic.Snapshot) bool { return s.Unsound })
	for _, s := range all[:min(len(all), wire.MaxSnapshots)] {
		listed = append(listed, repository.Describe(s))
	}
	return listed, len(all) - len(listed)
}
