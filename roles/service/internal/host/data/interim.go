// This file watches the volumes for changes, asks for interim backups, and takes them.

package data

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
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	// After a backup or a scan, the host rests for restFactor times its duration, and at least for leastRest.
	leastRest, restFactor = time.Minute, 20
	// askAgain is when a request is repeated that has led to no backup.
	askAgain = 5 * time.Minute
	// longestRetry limits the pause after backups that have failed.
	longestRetry = time.Hour
)

func restAfter(began time.Time) time.Duration { return max(leastRest, restFactor*time.Since(began)) }

// changeWatch decides when an interim backup is due. It is safe for concurrent use.
type changeWatch struct {
	Config

	mu            sync.Mutex
	ordered       bool
	paths         []string // what a backup would copy; nil unless the service runs
	busy          int      // the scans and backups in progress
	scanAt, dueAt time.Time
	failures      int
	// owed is true after an interim backup has failed. Only another one ends that alarm.
	owed bool
}

func (w *changeWatch) follow(ordered bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ordered = ordered
}

func (w *changeWatch) advance(f Facts, mayServe bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.paths = nil
	if w.ordered && mayServe && f.Base != nil && f.Base.Revision.Service.AllowsInterims() {
		w.paths = backupPaths(f.Base.Revision.Service)
	}
}

// report returns wire.Report.InterimDue, and starts a scan if it is time. Only the environment's loop calls it.
func (w *changeWatch) report() time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.paths == nil {
		w.dueAt = time.Time{}
		return w.dueAt
	}
	if w.scanAt.IsZero() {
		w.scanAt = time.Now().Add(leastRest)
	}
	if paths := w.paths; w.busy == 0 && w.Loop.Due(w.scanAt) {
		w.busy++
		w.Loop.Go(func() { w.scan(paths) })
	}
	return w.dueAt
}

func (w *changeWatch) scan(paths []string) {
	began := time.Now()
	present := fingerprint(w.Loop.Context(), w.Folder, paths)
	stored, _ := os.ReadFile(w.Folder.Fingerprint()) // Without the file, the volumes count as changed.
	defer w.Loop.Wake()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.busy--
	w.dueAt, w.scanAt = time.Time{}, time.Now().Add(restAfter(began))
	if w.owed || present == "" || present != string(stored) {
		w.dueAt, w.scanAt = time.Now().UTC(), w.scanAt.Add(askAgain-leastRest)
	}
}

// begin is called before any backup. The caller must call `end` with its outcome.
func (w *changeWatch) begin(ctx context.Context, job tasks.BackupJob) (end func(stored bool)) {
	if !job.Revision.Service.AllowsInterims() {
		return func(bool) {}
	}
	w.mu.Lock()
	w.busy++
	w.mu.Unlock()
	began := time.Now()
	before := fingerprint(ctx, w.Folder, backupPaths(job.Revision.Service))
	return func(stored bool) {
		if stored {
			w.store(before)
		}
		defer w.Loop.Wake()
		w.mu.Lock()
		defer w.mu.Unlock()
		w.busy--
		rest := restAfter(began)
		if job.Task == model.BackupInterimTask {
			w.owed = !stored
		}
		if stored {
			w.failures = 0
		} else { // A backup may fail only at its timeout, so its duration says nothing about its cost.
			rest = max(leastRest, backoff.Delay(w.failures, leastRest, longestRetry))
			w.failures++
		}
		w.dueAt, w.scanAt = time.Time{}, time.Now().Add(rest)
	}
}

func (w *changeWatch) store(fingerprint string) {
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
	ctx context.Context, repository restic.Repository, job tasks.BackupJob,
) (result *wire.BackupResult, err error) {
	s, settings := job.Revision.Service, job.Repository
	if !s.AllowsInterims() { // A rollout has gone live since the request.
		return nil, nil
	}
	end := b.changes.begin(ctx, job)
	defer func() { end(err == nil) }()
	t, err := b.copyLive(ctx, repository, job, restic.Contents{
		Version: job.Revision.Version, Paths: backupPaths(s), Migrations: settings.Migrations, Interim: true,
	})
	if err != nil {
		return nil, err
	}
	expired, err := restic.ConfirmInterim(ctx, repository, t.snapshot)
	if err != nil {
		return nil, err
	}
	if shrunk := t.snapshot.ShrunkFrom(settings.Sound.Bytes); shrunk != "" && !s.Backup.MayShrink() {
		return nil, errors.New(wire.Doubts{Shrunk: shrunk}.Problem(settings.Of))
	}
	if len(expired) > 0 && settings.Problem(settings.Of) == "" {
		if err := repository.Forget(ctx, expired); err != nil {
			warn(job.Log, "old interim snapshots could not be deleted: %v", err)
		}
	}
	return &wire.BackupResult{Repository: settings.Repository, Interim: new(describe(t.snapshot))}, nil
}
