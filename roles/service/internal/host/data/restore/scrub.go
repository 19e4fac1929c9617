// This file removes personal data from a download before a copy opens.
//
// The result of a PostgreSQL is dumped, because its dead rows, its WAL and its earlier dump still have the original.

package restore

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/scratch"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/sqlite"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// psqlScript runs its input in the server's main database. Its errors are terse, because details quote rows.
const psqlScript = `exec psql -XAtq -v ON_ERROR_STOP=1 -v VERBOSITY=terse -U "${POSTGRES_USER:=postgres}" \
	-d "${POSTGRES_DB:-$POSTGRES_USER}" -f -`

// connectionsSQL prints a command of psql for each database.
const connectionsSQL = `
SELECT format('\connect %I', datname) FROM pg_database WHERE datallowconn AND NOT datistemplate`

// columnsSQL prints the columns that could hold text.
const columnsSQL = `
SELECT DISTINCT format('%s.%s.%s', current_database(), coalesce(pg_partition_root(c.oid), c.oid)::regclass, attname)
  FROM pg_class c JOIN pg_attribute ON attrelid = c.oid JOIN pg_type t ON t.oid = atttypid
 WHERE relkind IN ('r', 'p') AND c.oid >= 16384 AND attnum > 0 AND NOT attisdropped
   AND typcategory NOT IN ('B', 'D', 'E', 'N', 'T') AND typname <> 'uuid' ORDER BY 1;`

// newColumns is the error for columns that a script has never met.
type newColumns []string

func (c newColumns) Error() string {
	return fmt.Sprintf("these columns are newer than the scrub, and could hold personal data: %.500s; "+
		"an admin changes the script, at least by a comment, and applies it", strings.Join(c, ", "))
}

func digestOf(parts ...string) string {
	return fmt.Sprintf("%.16x", sha256.Sum256([]byte(strings.Join(parts, "\x00"))))
}

// checkColumns returns newColumns unless a script has met all of them before, or has never run. `record` notes them.
func (r *Restores) checkColumns(script string, columns []string) (record func() error, _ error) {
	file := r.Folder.Scrubbed(digestOf(filepath.Dir(r.Folder.Environment()), script))
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return func() error {
			text := []byte(strings.Join(columns, "\n"))
			return errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), atomicfile.Write(file, text, 0o600))
		}, nil
	}
	known := strings.Split(string(text), "\n")
	isKnown := func(c string) bool { return slices.Contains(known, c) }
	if unknown := slices.DeleteFunc(slices.Clone(columns), isKnown); err == nil && len(unknown) > 0 {
		err = newColumns(unknown)
	}
	return func() error { return nil }, err
}

// fetchForCopy is like fetchInto, but takes the seed if there is one, and otherwise scrubs the download.
func (r *Restores) fetchForCopy(ctx context.Context, o wire.Rollout, p *Replacement, running *model.Revision) error {
	rev := o.Candidate.Revision
	seed, age := r.findSeed(rev)
	if seed != "" && age < seedLife && !o.Restore.Move && o.Restore.Snapshot == "" {
		return r.plantSeed(ctx, o, p, seed)
	}
	err := r.fetchInto(ctx, o, p, running)
	switch {
	case err != nil || rev.Scrub == nil || o.Restore.Move:
		return err
	case rev.Service.Backup.Kind == model.BackupPostgres && rev.Scrub.SQL != "":
		err = r.scrubPostgres(ctx, o, p)
	case rev.Service.Backup.Loads():
		err = errors.New("only backup: postgres and SQLite can be scrubbed")
	default:
		err = r.scrubFiles(ctx, o, p)
	}
	if errors.As(err, new(newColumns)) && seed != "" {
		p.warn(fmt.Sprintf("its data is %s old, because %v", age.Round(time.Hour), err))
		return r.plantSeed(ctx, o, p, seed)
	}
	return err
}

// inScratch lets `work` fill or change the scratch folder, whose files then become the download.
func (r *Restores) inScratch(
	ctx context.Context, o wire.Rollout, work func(context.Context, scratch.Server) error,
) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	download := r.Folder.Restoring(o.ID)
	s, release := r.scratch.Open(scratch.Job{
		Name: string(process.Load), Rev: o.Candidate.Revision, Log: io.Discard,
		Until: time.Now().Add(workspace.LoadLimit), Spare: drillSpare, Cancel: cancel,
	})
	defer release()
	r.Loop.Go(func() { s.WatchRoom(ctx) })
	err := s.Create()
	if err == nil {
		err = work(ctx, s)
	}
	if err = errors.Join(err, r.Machine.RemoveRestored(context.WithoutCancel(ctx), download)); err != nil {
		return errors.Join(context.Cause(ctx), err)
	}
	return errors.Join(os.MkdirAll(download, 0o700), volumes.Move(string(s.Folder), download))
}

func (r *Restores) scrubPostgres(ctx context.Context, o wire.Rollout, p *Replacement) error {
	err := r.inScratch(ctx, o, func(ctx context.Context, s scratch.Server) error {
		if err := volumes.Move(r.Folder.Restoring(o.ID), string(s.Folder)); err != nil {
			return err
		}
		if err := s.WhileServing(ctx, func(ctx context.Context) error { return r.scrubServer(ctx, s, p) }); err != nil {
			return err
		}
		return s.KeepOnlyDump(ctx)
	})
	p.Snapshot.Dump, p.filled, p.replayed = true, false, pglog.History{}
	p.filler = scratch.FillerOf(p.Snapshot)
	return err
}

func (r *Restores) scrubServer(ctx context.Context, s scratch.Server, p *Replacement) error {
	psql := func(sql string) (lines []string, err error) {
		said, err := s.Ask(ctx, s.Rev, []string{"sh", "-c", psqlScript}, []byte(sql), workspace.LoadLimit)
		return strings.FieldsFunc(string(said), func(r rune) bool { return r == '\n' }), err
	}
	if _, err := p.filler.Fill(ctx, s.Workspace, s.Rev, new(output.Tail)); err != nil {
		return err
	}
	connections, err := psql(connectionsSQL)
	if err != nil {
		return err
	}
	columns, err := psql(strings.Join(append(connections, ""), columnsSQL+"\n"))
	if err != nil {
		return err
	}
	record, err := r.checkColumns(s.Rev.Scrub.SQL, columns)
	if err != nil {
		return err
	}
	if _, err := psql(s.Rev.Scrub.SQL); err != nil {
		return fmt.Errorf("the scrub has failed, so nothing was opened: %w", err)
	}
	if _, err := s.Ask(ctx, s.Rev, dumps.Dump(s.Rev.Service), nil, workspace.LoadLimit); err != nil {
		return err
	}
	return record()
}

// scrubFiles leaves the SQLite databases on which the script works, and the volumes that are to be kept.
func (r *Restores) scrubFiles(ctx context.Context, o wire.Rollout, p *Replacement) error {
	rev, download := o.Candidate.Revision, folder.Folder(r.Folder.Restoring(o.ID))
	job := sqlite.Job{
		Root: string(download), Paths: workspace.PresentPaths(download), Scrub: &sqlite.Scrub{SQL: rev.Scrub.SQL},
	}
	for _, name := range rev.Scrub.Keep {
		job.Scrub.Keep = append(job.Scrub.Keep, filepath.Join(folder.VolumesName, name))
	}
	report, err := r.databases.Run(ctx, rev, job, io.Discard)
	if err != nil {
		return fmt.Errorf("the scrub has failed, so nothing was opened: %w", err)
	}
	p.databases = nil
	p.warn(strings.Join(report.Warnings, "\n"))
	record, err := r.checkColumns(rev.Scrub.SQL, report.Columns)
	if err != nil {
		return err
	}
	return record()
}
