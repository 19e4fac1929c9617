// This file fills the unlogged tables of a replayed server, whose rows the WAL lacks, from a dump.

package scratch

import (
	"context"
	"errors"
	"io"
	"path"
	"strings"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// UnloggedRows gives access to the dump that has the rows.
type UnloggedRows struct {
	Dump restorepoint.Point
	// Open calls f with the repository of that dump.
	Open func(ctx context.Context, f func(restic.Repository) error) error
}

// fill fills the unlogged tables of a replayed server, and says what has become of them. The receiver may be nil.
func (u *UnloggedRows) fill(
	ctx context.Context, w workspace.Workspace, rev model.Revision, server pglog.Server,
) (warnings []string, err error) {
	tables, err := server.Unlogged(ctx)
	if err != nil || len(tables) == 0 {
		return nil, err
	}
	const lack = "the WAL lacks the rows of unlogged tables, so these "
	if u == nil {
		return []string{lack + "are empty: " + pglog.Some(tables)}, nil
	}
	dump := restorepoint.Source{Point: u.Dump}
	warnings = []string{lack + "have those of the dump " + dump.String() + ": " + pglog.Some(tables)}
	if err := u.load(ctx, w, rev, server); err != nil {
		cause := strings.Join(strings.Fields(err.Error()), " ")
		warnings = append(warnings, "some of the unlogged tables may be empty: "+cause)
	}
	return warnings, context.Cause(ctx)
}

// load fills the unlogged tables that are empty.
func (u *UnloggedRows) load(ctx context.Context, w workspace.Workspace, rev model.Revision, server pglog.Server) error {
	schemas, err := server.EmptyUnlogged(ctx)
	if err != nil || len(schemas) == 0 {
		return err
	}
	return u.Open(ctx, func(repo restic.Repository) error {
		inDump := func(name string) string { return path.Join(folder.VolumesName, model.DumpsVolume, name) }
		contents, err := repo.ReadFile(ctx, u.Dump.ID, inDump(dumps.ContentsFile))
		if err != nil {
			return err
		}
		for _, s := range schemas {
			file, isDumped := dumps.FileOf(contents, s.Database)
			if !isDumped {
				continue
			}
			argv := dumps.LoadRows(rev.Service, s.Database, s.Name, s.Relations)
			err = errors.Join(err, pipe(
				func(out io.Writer) error { return repo.CopyFile(ctx, u.Dump.ID, inDump(file), out) },
				func(in io.Reader) error { return w.Feed(ctx, rev, argv, in) }))
		}
		return err
	})
}

// pipe passes the output of one function to another. It prefers the error of the reader, whose end stops the writer.
func pipe(write func(io.Writer) error, read func(io.Reader) error) error {
	in, out := io.Pipe()
	written := tasks.Async(func() error {
		defer out.Close()
		return write(out)
	})
	err := read(in)
	_ = in.Close() // Closing a pipe never fails.
	if failure := <-written; err == nil {
		return failure
	}
	return err
}
