// This file makes a backup store consistent copies of a running service's SQLite databases, and a drill check them.

package data

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/sqlite"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// copyLive backs up the files of a service that is running. If one of its SQLite databases has no sound copy, it
// stores a snapshot that is marked as unsound, and returns an error.
func (b *Backups) copyLive(
	ctx context.Context, repository restic.Repository, job tasks.BackupJob, contents restic.Contents,
) (t taken, err error) {
	defer b.removeCopies()
	report, problem := b.copyDatabases(ctx, job, contents.Paths)
	if ctx.Err() != nil {
		return t, context.Cause(ctx)
	}
	t.databases = report.Sound + len(report.Unchecked)
	if t.databases > 0 {
		contents.Copies = b.Folder.Copies()
		_, _ = fmt.Fprintf(job.Log, "== SQLite databases that were copied in a transaction: %d\n", t.databases)
	}
	b.unsound = problem != nil
	if b.unsound { // It is extra, so that it takes no sound snapshot's place when old ones are deleted again.
		contents.Unsound, contents.Extra = true, true
	}
	if t.snapshot, err = repository.Backup(ctx, contents); err != nil || problem == nil {
		return t, err
	}
	advice := ""
	if last := job.Repository.Last; last.ID != "" {
		advice = fmt.Sprintf("; the last sound one is %s", last.Summary())
	}
	return t, fmt.Errorf("%w; the other files are in the snapshot %s, and no snapshot is deleted%s",
		problem, t.snapshot.ShortID(), advice)
}

// copyDatabases writes a copy of each database below some folders into Folder.Copies.
func (b *Backups) copyDatabases(ctx context.Context, job tasks.BackupJob, paths []string) (sqlite.Report, error) {
	var known []string
	list, _ := os.ReadFile(b.Folder.Databases()) // Without the list, databases are recognized only by their header.
	if len(list) > 0 && !job.Repository.IsAccepted() {
		known = strings.Split(string(list), "\x00")
	}
	if len(list) == 0 && !b.mayHaveDatabases(paths) {
		return sqlite.Report{}, nil
	}
	b.removeCopies()
	// Only the keeper may enter the parent, because the copies have the modes of their originals.
	if err := errors.Join(os.MkdirAll(b.Folder.Restic(), 0o700), os.Mkdir(b.Folder.Copies(), 0o755)); err != nil {
		return sqlite.Report{}, fmt.Errorf("SQLite cannot be copied: %w", err)
	}
	free, _ := b.Machine.DiskFree(b.Folder.Copies()) // Without an answer, a copy that does not fit fails by itself.
	copying := sqlite.Job{Paths: paths, Copies: b.Folder.Copies(), Spare: spareOf(free), Known: known}
	report, err := b.runSQLite(ctx, job.Revision, copying, job.Log)
	found := strings.Join(report.Found, "\x00")
	if hasReport := err == nil || len(report.Failed) > 0; hasReport && found != string(list) {
		if err := atomicfile.Write(b.Folder.Databases(), []byte(found), 0o600); err != nil {
			b.Logger.Warn("cannot record the paths of the SQLite databases", "err", err)
		}
	}
	return report, err
}

// checkDatabases checks the databases that a drill has downloaded, and returns how many are sound.
func (d drill) checkDatabases(ctx context.Context) (int, error) {
	paths := allPaths(d.Folder)
	if !d.mayHaveDatabases(paths) {
		return 0, nil
	}
	d.note("checking SQLite")
	report, err := d.runSQLite(ctx, d.job.Revision, sqlite.Job{Paths: paths}, d.job.Log)
	return report.Sound, err
}

// mayHaveDatabases saves most backups the helper process. A rootless keeper may not read a container's folders.
func (r *repositories) mayHaveDatabases(paths []string) bool {
	found, err := sqlite.Find(string(r.Folder), paths)
	return len(found) > 0 || errors.Is(err, fs.ErrPermission)
}

// runSQLite runs a job, and returns an error if a database has failed.
func (r *repositories) runSQLite(
	ctx context.Context, rev model.Revision, job sqlite.Job, log io.Writer,
) (sqlite.Report, error) {
	job.Root = string(r.Folder)
	report, err := r.Machine.SQLite(ctx, r.Folder, process.ImageOf(r.Folder, rev), job)
	if err != nil {
		return report, fmt.Errorf("the helper for SQLite has failed: %w", err)
	}
	for _, finding := range report.Unchecked {
		_, _ = fmt.Fprintf(log, model.LogWarning+"the SQLite database %s\n", finding)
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

func (b *Backups) removeCopies() {
	if err := b.Machine.RemoveRestored(context.Background(), b.Folder.Copies()); err != nil {
		b.Logger.Warn("cannot delete the copies of SQLite databases", "err", err)
	}
}
