// This file watches the volumes for changes, asks for interim backups, and takes them.

package backup

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/guard"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/repository"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	// After a backup or a scan, the host rests for restFactor times the work that it has cost, within these limits.
	leastRest, longestRest, restFactor = time.Minute, 3 * time.Minute, 20
	// askAgain is when a request is repeated that has led to no backup.
	askAgain = 2 * time.Minute
	// longestRetry limits the pause after backups that have failed.
	longestRetry = 5 * time.Minute
)

// restAfter returns the pause after a backup or a scan. The time spent waiting for the repository is no work.
// The pause ends early enough for as much work again to finish a minute before the alarm.
func restAfter(work time.Duration) time.Duration {
	return max(leastRest, min(restFactor*work, longestRest, wire.UnsavedLimit-time.Minute-work))
}

// ChangeWatch decides when an interim backup is due, and when it is overdue. It is safe for concurrent use.
type ChangeWatch struct {
	workspace.Workspace

	mu            sync.Mutex
	ordered       bool
	paths         []string // what a backup would copy; nil unless the service runs
	scanning      bool
	running       string        // the task whose backup is in progress, or ""
	ended         int           // counts the backups that have ended
	work          time.Duration // what the backup in progress, or else the last one, has cost
	scanAt, dueAt time.Time
	failures      int
	// owed is true after an interim backup has failed. Only another one ends that alarm.
	owed    bool
	unsaved unsavedClock
}

// Follow takes whether an order asks for interim snapshots.
func (w *ChangeWatch) Follow(ordered bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ordered = ordered
}

// Advance follows the service.
func (w *ChangeWatch) Advance(f guard.Facts, mayServe bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.paths = nil
	if w.ordered && mayServe && f.Base != nil && f.Base.Revision.Service.AllowsInterims() {
		w.paths = backupPaths(f.Base.Revision.Service)
	}
	w.unsaved.run(w.paths != nil && !f.RollingOut)
}

// Report returns InterimDue and UnsavedSince of a wire.Report, and starts a scan if it is time. Only the environment's
// loop calls it.
func (w *ChangeWatch) Report() (dueAt, unsavedSince time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.paths == nil {
		w.dueAt = time.Time{}
		return time.Time{}, time.Time{}
	}
	if w.scanAt.IsZero() {
		w.scanAt = time.Now().Add(leastRest)
	}
	// The scans continue during a backup until they find a change, because the backup may hang.
	isNeeded := w.running == "" || !w.unsaved.changed
	if paths, ended := w.paths, w.ended; isNeeded && !w.scanning && w.Loop.Due(w.scanAt) {
		w.scanning = true
		w.Loop.Go(func() { w.scan(paths, ended) })
	}
	return w.dueAt, w.unsaved.overdueSince(w.Loop)
}

// scan looks for changes. Its result is discarded unless w.ended still has the given value.
func (w *ChangeWatch) scan(paths []string, ended int) {
	began := time.Now()
	present := fingerprint(w.Loop.Context(), w.Folder, paths)
	stored, _ := os.ReadFile(w.Folder.Fingerprint()) // Without the file, the volumes count as changed.
	defer w.Loop.Wake()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.scanning = false
	if w.ended != ended {
		return
	}
	hasChanged := present == "" || present != string(stored)
	if hasChanged {
		w.unsaved.changed = true
	} else {
		w.unsaved.restart(began)
	}
	work := time.Since(began)
	rest := min(restAfter(work), restAfter(work+w.work)) // The next scan must leave time for a backup.
	w.dueAt = time.Time{}
	if w.running == "" && (w.owed || hasChanged) {
		w.dueAt, rest = time.Now().UTC(), max(rest, askAgain)
	}
	w.scanAt = time.Now().Add(rest)
}

// begin is called before any backup. The caller must call `end` with its outcome.
func (w *ChangeWatch) begin(ctx context.Context, job tasks.BackupJob) (end func(stored bool)) {
	if !job.Revision.Service.AllowsInterims() {
		return func(bool) {}
	}
	w.mu.Lock()
	w.running, w.work = job.Task, 0
	w.mu.Unlock()
	began := time.Now()
	before := fingerprint(ctx, w.Folder, backupPaths(job.Revision.Service))
	w.addWork(time.Since(began))
	return func(stored bool) {
		if stored {
			w.store(before)
		}
		defer w.Loop.Wake()
		w.mu.Lock()
		defer w.mu.Unlock()
		w.running = ""
		w.ended++
		rest := restAfter(w.work)
		if job.Task == model.BackupInterimTask {
			w.owed = !stored
		}
		if stored {
			w.failures = 0
			w.unsaved.restart(began)
		} else {
			rest = max(rest, backoff.Delay(w.failures, leastRest, longestRetry))
			w.failures++
		}
		w.dueAt, w.scanAt = time.Time{}, time.Now().Add(rest)
	}
}

// addWork adds to the cost of the backup in progress.
func (w *ChangeWatch) addWork(spent time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.running != "" {
		w.work += spent
	}
}

// Observer returns what the watch needs to hear from the restic of a task.
func (w *ChangeWatch) Observer(task string) restic.Observer {
	o := restic.Observer{Spent: w.addWork}
	// These read all files or much of the repository, and no interim backup can run meanwhile.
	if task == model.BackupTask || task == model.BackupCheckTask {
		o.Progressed = func() {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.unsaved.excuseProgress()
		}
	}
	return o
}

func (w *ChangeWatch) store(fingerprint string) {
	err := os.MkdirAll(w.Folder.Restic(), 0o700)
	if err == nil {
		err = atomicfile.Write(w.Folder.Fingerprint(), []byte(fingerprint), 0o600)
	}
	if err != nil {
		w.Logger.Warn("cannot record which files the backup has", "err", err)
	}
}

// fingerprint digests the names, modes, sizes and times of files. It returns "" if some cannot be seen.
//
// It leaves out what a mere reader of an SQLite database changes, as a backup is one: the shared memory, an empty log,
// and the times of folders.
func fingerprint(ctx context.Context, f folder.Folder, paths []string) string {
	digest := sha256.New()
	add := func(path string, entry fs.DirEntry, err error) error {
		var info fs.FileInfo
		if err == nil {
			info, err = entry.Info()
		}
		switch {
		case errors.Is(err, fs.ErrNotExist):
		case err != nil:
			return err
		case info.IsDir():
			_, _ = fmt.Fprintf(digest, "%q %d\n", path, info.Mode())
		case strings.HasSuffix(path, "-shm"), strings.HasSuffix(path, "-wal") && info.Size() == 0:
		default:
			_, _ = fmt.Fprintf(digest, "%q %d %d %d\n", path, info.Mode(), info.Size(), info.ModTime().UnixNano())
		}
		return ctx.Err()
	}
	for _, path := range paths {
		if filepath.WalkDir(filepath.Join(string(f), path), add) != nil {
			return ""
		}
	}
	return fmt.Sprintf("%x", digest.Sum(nil))
}

// backUpChanges runs model.BackupInterimTask.
func (b *Backups) backUpChanges(
	ctx context.Context, repo restic.Repository, job tasks.BackupJob,
) (*wire.BackupResult, error) {
	s, settings := job.Revision.Service, job.Repository
	if !s.AllowsInterims() { // A rollout has gone live since the request.
		return nil, nil
	}
	end := b.changes.begin(ctx, job)
	snapshot, others, err := b.takeInterim(ctx, repo, job)
	end(err == nil)
	if err != nil {
		return nil, err
	}
	if len(others.Expired) > 0 && settings.Problem(settings.Of) == "" {
		if err := repo.Forget(ctx, others.Expired); err != nil {
			workspace.Warn(job.Log, "old interim snapshots could not be deleted: %v", err)
		}
	}
	kept, _ := describeNewest(others.Kept)
	return &wire.BackupResult{
		Repository: settings.Repository, Interim: new(repository.Describe(snapshot)), Snapshots: kept,
	}, nil
}

// takeInterim returns a new interim snapshot, and what becomes of the others.
func (b *Backups) takeInterim(
	ctx context.Context, repo restic.Repository, job tasks.BackupJob,
) (_ restic.Snapshot, others restic.Interims, _ error) {
	s, settings := job.Revision.Service, job.Repository
	t, err := b.copyLive(ctx, repo, job, restic.Contents{
		Version: job.Revision.Version, Paths: backupPaths(s), Migrations: settings.Migrations, Interim: true,
	})
	if err != nil {
		return t.snapshot, others, err
	}
	if others, err = restic.ConfirmInterim(ctx, repo, t.snapshot); err != nil {
		return t.snapshot, others, err
	}
	if shrunk := t.snapshot.ShrunkFrom(settings.Sound.Bytes); shrunk != "" && !s.Backup.MayShrink() {
		return t.snapshot, others, errors.New(wire.Doubts{Shrunk: shrunk}.Problem(settings.Of))
	}
	return t.snapshot, others, nil
}
