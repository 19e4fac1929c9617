// This file makes a backup store consistent copies of a running service's SQLite databases. It also checks databases
// for the backup of a stopped service, a move and a drill, and remembers which of them have been sound.

package data

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/sqlite"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// copyLive backs up the files of a service that is running.
func (b *Backups) copyLive(
	ctx context.Context, repository restic.Repository, job tasks.BackupJob, contents restic.Contents,
) (taken, error) {
	defer b.removeCopies()
	return b.backUpChecked(ctx, repository, job, contents, b.Folder.Copies())
}

// backUpChecked checks the SQLite databases, and takes a snapshot. It first copies them into the folder `copies`,
// unless that is "" because the service is stopped. If a database fails, it marks the snapshot as unsound, and returns
// an error.
func (b *Backups) backUpChecked(
	ctx context.Context, repository restic.Repository, job tasks.BackupJob, contents restic.Contents, copies string,
) (t taken, err error) {
	work := sqlite.Job{Paths: contents.Paths, Copies: copies}
	began := time.Now()
	report, problem := b.checkForBackup(ctx, job.Repository, job.Revision, work, job.Log)
	b.changes.addWork(time.Since(began))
	if ctx.Err() != nil {
		return t, context.Cause(ctx)
	}
	t.databases = report.Sound + len(report.Unchecked)
	if t.databases > 0 && copies != "" {
		contents.Copies, contents.SidecarNames = copies, report.SidecarNames
		_, _ = fmt.Fprintf(job.Log, "== SQLite databases that were copied: %d\n", t.databases)
	}
	if problem != nil { // It is extra, so that it takes no sound snapshot's place when old ones are deleted again.
		contents.Unsound, contents.Extra = true, true
	}
	if t.snapshot, err = repository.Backup(ctx, contents); err != nil || problem == nil {
		return t, err
	}
	return t, fmt.Errorf("%w; the other files are in the snapshot %s, and no snapshot is deleted%s",
		problem, t.snapshot.ShortID(), lastSound(job.Repository))
}

// lastSound returns the end of an error about a database.
func lastSound(settings wire.Repository) string {
	if settings.Last.ID == "" {
		return ""
	}
	return "; the last sound one is " + settings.Last.Summary()
}

// checkForBackup runs a job on the live databases, and records which of them have been sound.
func (r *repositories) checkForBackup(
	ctx context.Context, settings wire.Repository, rev model.Revision, job sqlite.Job, log io.Writer,
) (report sqlite.Report, err error) {
	known, hasList := knownDatabases(r.Folder)
	if !settings.IsAccepted() {
		// Without a list, the host cannot tell which databases were sound in the snapshots that exist.
		job.Known, job.Strict = known, !hasList && settings.Last.ID != ""
	}
	if len(job.Known) > 0 || mayHaveDatabases(r.Folder, job.Paths) {
		if err := r.prepareCopies(&job); err != nil {
			return report, fmt.Errorf("SQLite cannot be copied: %w", err)
		}
		report, err = r.runSQLite(ctx, rev, job, log)
	}
	hasReport := err == nil || len(report.Failed) > 0
	if hasReport && (!hasList || !slices.Equal(known, report.Known)) {
		r.recordDatabases(report.Known)
	}
	if hasReport {
		r.digests.Store(&report.Digests)
	}
	return report, err
}

// soundDigests returns those of the last backup. The first one after a restart of the keeper checks every database.
func (r *repositories) soundDigests() sqlite.List {
	if digests := r.digests.Load(); digests != nil {
		return *digests
	}
	return nil
}

// prepareCopies creates the folder for a job's copies, if it makes any.
func (r *repositories) prepareCopies(job *sqlite.Job) error {
	if job.Copies == "" {
		return nil
	}
	r.removeCopies()
	// Only the keeper may enter the parent, because the copies have the modes of their originals.
	err := errors.Join(os.MkdirAll(r.Folder.Restic(), 0o700), os.Mkdir(job.Copies, 0o755))
	free, _ := r.Machine.DiskFree(job.Copies) // Without an answer, a copy that does not fit fails by itself.
	job.Spare = spareOf(free)
	return err
}

// knownDatabases returns the databases that have been sound on this host, and whether the host has such a list.
func knownDatabases(f folder.Folder) (_ sqlite.List, hasList bool) {
	text, err := os.ReadFile(f.Databases())
	return sqlite.ParseList(text), err == nil
}

func (r *repositories) recordDatabases(list sqlite.List) {
	err := os.MkdirAll(r.Folder.Restic(), 0o700)
	if err == nil {
		err = atomicfile.Write(r.Folder.Databases(), list.Bytes(), 0o600)
	}
	if err != nil {
		r.Logger.Warn("cannot record the paths of the SQLite databases", "err", err)
	}
}

// learnDatabases records the sound databases in a restore's download, so that a new home knows them before its first
// backup. It returns them.
func (r Restores) learnDatabases(ctx context.Context, o wire.Rollout) sqlite.List {
	download := folder.Folder(r.Folder.Restoring(o.ID))
	job := sqlite.Job{Root: string(download), Paths: presentPaths(download)}
	var report sqlite.Report
	if mayHaveDatabases(download, job.Paths) {
		var err error
		if report, err = r.runSQLite(ctx, o.Candidate.Revision, job, io.Discard); err != nil {
			r.Logger.Warn("cannot check the restored SQLite databases", "err", err)
			return nil
		}
	}
	known, _ := knownDatabases(r.Folder)
	known = append(known, report.Known...)
	slices.Sort(known)
	r.recordDatabases(slices.Compact(known))
	return report.Known
}

// checkDatabases checks the databases that a drill has downloaded, and returns how many are sound.
func (d drill) checkDatabases(ctx context.Context) (int, error) {
	paths := allPaths(d.Folder)
	if !mayHaveDatabases(d.Folder, paths) {
		return 0, nil
	}
	d.note("checking SQLite")
	known, hasList := knownDatabases(d.live)
	job := sqlite.Job{Paths: paths, Thorough: true, Known: known, Strict: !hasList}
	report, err := d.runSQLite(ctx, d.job.Revision, job, d.job.Log)
	return report.Sound, err
}

// mayHaveDatabases saves most backups the helper process. A rootless keeper may not read a container's folders.
func mayHaveDatabases(f folder.Folder, paths []string) bool {
	found, err := sqlite.Find(string(f), paths)
	return len(found) > 0 || errors.Is(err, fs.ErrPermission)
}

// runSQLite runs a job, and returns an error if a database has failed.
func (r *repositories) runSQLite(
	ctx context.Context, rev model.Revision, job sqlite.Job, log io.Writer,
) (sqlite.Report, error) {
	job.Root = cmp.Or(job.Root, string(r.Folder))
	job.Digests = r.soundDigests()
	report, err := r.Machine.SQLite(ctx, r.Folder, process.ImageOf(r.Folder, rev), job)
	if err != nil {
		return report, fmt.Errorf("the helper for SQLite has failed: %w", err)
	}
	for _, finding := range report.Unchecked {
		_, _ = fmt.Fprintf(log, model.LogWarning+"the SQLite database %s\n", finding)
	}
	for _, finding := range report.Broken {
		_, _ = fmt.Fprintf(log, "== the SQLite file %s; it was never sound, so it is stored as it is\n", finding)
	}
	var causes []string
	for _, finding := range report.Failed {
		_, _ = fmt.Fprintf(log, "== the SQLite database %s\n", finding)
		causes = append(causes, finding.String())
	}
	if len(causes) > 0 {
		return report, errors.New("the SQLite database " + strings.Join(causes[:min(len(causes), 2)], ", and "))
	}
	return report, nil
}

func (r *repositories) removeCopies() {
	if err := r.Machine.RemoveRestored(context.Background(), r.Folder.Copies()); err != nil {
		r.Logger.Warn("cannot delete the copies of SQLite databases", "err", err)
	}
}
