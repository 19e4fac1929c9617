// This file makes a backup store consistent copies of a running service's SQLite databases. It also checks databases
// for the backup of a stopped service, a move and a drill, and remembers which of them have been sound.

package backup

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
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/sqlite"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// Databases checks an environment's SQLite databases, and remembers which have been sound. It is safe for concurrent
// use.
type Databases struct {
	workspace.Workspace
	digests atomic.Pointer[sqlite.List] // sqlite.Report.Digests of the last backup, or nil
}

// copyLive backs up the files of a service that is running.
func (b *Backups) copyLive(
	ctx context.Context, repo restic.Repository, job tasks.BackupJob, contents restic.Contents,
) (taken, error) {
	defer b.databases.removeCopies()
	return b.backUpChecked(ctx, repo, job, contents, b.Folder.Copies())
}

// backUpChecked checks the SQLite databases, and takes a snapshot. It first copies them into the folder `copies`,
// unless that is "" because the service is stopped. If a database fails, it marks the snapshot as unsound, and returns
// an error.
func (b *Backups) backUpChecked(
	ctx context.Context, repo restic.Repository, job tasks.BackupJob, contents restic.Contents, copies string,
) (t taken, err error) {
	work := sqlite.Job{Paths: contents.Paths, Copies: copies}
	began := time.Now()
	report, problem := b.databases.checkForBackup(ctx, job.Repository, job.Revision, work, job.Log)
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
	if t.snapshot, err = repo.Backup(ctx, contents); err != nil || problem == nil {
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
func (d *Databases) checkForBackup(
	ctx context.Context, settings wire.Repository, rev model.Revision, job sqlite.Job, log io.Writer,
) (report sqlite.Report, err error) {
	known, hasList := KnownDatabases(d.Folder)
	if !settings.IsAccepted() {
		// Without a list, the host cannot tell which databases were sound in the snapshots that exist.
		job.Known, job.Strict = known, !hasList && settings.Last.ID != ""
	}
	if len(job.Known) > 0 || MayHaveDatabases(d.Folder, job.Paths) {
		if err := d.prepareCopies(&job); err != nil {
			return report, fmt.Errorf("SQLite cannot be copied: %w", err)
		}
		report, err = d.Run(ctx, rev, job, log)
	}
	hasReport := err == nil || len(report.Failed) > 0
	if hasReport && (!hasList || !slices.Equal(known, report.Known)) {
		d.recordDatabases(report.Known)
	}
	if hasReport {
		d.digests.Store(&report.Digests)
	}
	return report, err
}

// soundDigests returns those of the last backup. The first one after a restart of the keeper checks every database.
func (d *Databases) soundDigests() sqlite.List {
	if digests := d.digests.Load(); digests != nil {
		return *digests
	}
	return nil
}

// prepareCopies creates the folder for a job's copies, if it makes any.
func (d *Databases) prepareCopies(job *sqlite.Job) error {
	if job.Copies == "" {
		return nil
	}
	d.removeCopies()
	// Only the keeper may enter restic's folder, because the copies have the modes of their originals.
	err := errors.Join(os.MkdirAll(d.Folder.Restic(), 0o700), os.MkdirAll(job.Copies, 0o755))
	free, _ := d.Machine.DiskFree(job.Copies) // Without an answer, a copy that does not fit fails by itself.
	job.Spare = workspace.SpareOf(free)
	return err
}

// KnownDatabases returns the databases that have been sound on this host, and whether the host has such a list.
func KnownDatabases(f folder.Folder) (_ sqlite.List, hasList bool) {
	text, err := os.ReadFile(f.Databases())
	return sqlite.ParseList(text), err == nil
}

func (d *Databases) recordDatabases(list sqlite.List) {
	err := os.MkdirAll(d.Folder.Restic(), 0o700)
	if err == nil {
		err = atomicfile.Write(d.Folder.Databases(), list.Bytes(), 0o600)
	}
	if err != nil {
		d.Logger.Warn("cannot record the paths of the SQLite databases", "err", err)
	}
}

// Learn records the sound databases in a restore's download, so that a new home knows them before its first
// backup. Only the damage of those that are `expected` to be sound is a failure in the report.
func (d *Databases) Learn(ctx context.Context, o wire.Rollout, expected sqlite.List) (report sqlite.Report) {
	download := folder.Folder(d.Folder.Restoring(o.ID))
	job := sqlite.Job{Root: string(download), Paths: workspace.PresentPaths(download), Known: expected}
	if len(expected) > 0 || MayHaveDatabases(download, job.Paths) {
		var err error
		if report, err = d.Run(ctx, o.Candidate.Revision, job, io.Discard); err != nil && len(report.Failed) == 0 {
			d.Logger.Warn("cannot check the restored SQLite databases", "err", err)
			return sqlite.Report{}
		}
	}
	known, _ := KnownDatabases(d.Folder)
	known = append(known, report.Known...)
	slices.Sort(known)
	d.recordDatabases(slices.Compact(known))
	return report
}

// MayHaveDatabases saves most backups the helper process. A rootless keeper may not read a container's folders.
func MayHaveDatabases(f folder.Folder, paths []string) bool {
	found, err := sqlite.Find(string(f), paths)
	return len(found) > 0 || errors.Is(err, fs.ErrPermission)
}

// Run runs a job, and returns an error if a database has failed.
func (d *Databases) Run(
	ctx context.Context, rev model.Revision, job sqlite.Job, log io.Writer,
) (sqlite.Report, error) {
	job.Root = cmp.Or(job.Root, string(d.Folder))
	job.Digests = d.soundDigests()
	report, err := d.Machine.SQLite(ctx, d.Folder, process.ImageOf(d.Folder, rev), job)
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

func (d *Databases) removeCopies() {
	if err := d.Machine.RemoveRestored(context.Background(), d.Folder.Copies()); err != nil {
		d.Logger.Warn("cannot delete the copies of SQLite databases", "err", err)
	}
}
