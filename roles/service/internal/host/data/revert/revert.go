// Package revert takes back the rows that some commits have deleted or overwritten, while the server goes on serving.
//
// The WAL names each old row by its place in a file (trace.go). A server that has replayed the WAL up to just before
// the commit has the row at that place, and one just after it has what the commit has made of it. Both go into
// temporary tables of the live server (images.go). One transaction then puts back what nobody has changed since
// (apply.go).
//
// This file has the sequence.
package revert

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
)

// maxReplays limits the replays of one revert. One suffices unless others have changed the rows too.
const maxReplays = 12

// Past calls `use` with a connection to a database as it was at a position of the WAL.
type Past func(ctx context.Context, at pglog.Position, database uint32, use func(*pgx.Conn) error) error

// Refusal is the error for commits that cannot be reverted, although their rows can be read.
type Refusal struct {
	Commit pglog.Position
	Cause  string
}

func (r Refusal) Error() string { return r.Cause }

// Revert holds the rows of some commits in a session of the live server.
type Revert struct {
	server   pglog.Server
	database uint32
	live     *pgx.Conn
	tables   catalog // of the live server
	commits  []pglog.Commit

	past    Past
	replays int

	rows     []*row
	inserted int64
	steps    []*step // from the earliest changes to the latest
}

// Prepare fetches the rows of some commits, which are in the order of the WAL, and have their tuples.
func Prepare(ctx context.Context, server pglog.Server, commits []pglog.Commit, past Past) (_ *Revert, err error) {
	r := &Revert{server: server, commits: commits, past: past}
	if r.database, err = databaseOf(commits); err != nil {
		return nil, err
	}
	if r.live, err = server.Connect(ctx, r.database); err != nil {
		return nil, err
	}
	if r.tables, err = readCatalog(ctx, r.live); err == nil {
		err = r.fetchOld(ctx)
	}
	if err == nil {
		err = r.fetchNew(ctx)
	}
	for i := 0; i < len(r.steps) && err == nil; i++ {
		err = r.steps[i].finish(ctx, r.live)
	}
	if err != nil {
		r.Close()
		return nil, err
	}
	return r, nil
}

// Close ends the session, and with it the temporary tables.
func (r *Revert) Close() { _ = r.live.Close(context.Background()) } // The server cleans up in any case.

func databaseOf(commits []pglog.Commit) (database uint32, _ error) {
	for _, c := range commits {
		files := slices.Clone(c.Deleted)
		for change := range c.Rows {
			files = append(files, change.File)
		}
		for _, f := range files {
			if database == 0 {
				database = f.Database
			} else if f.Database != 0 && f.Database != database { // The shared catalogs have none.
				return 0, errors.New("these commits are of several databases; revert those of each by themselves")
			}
		}
	}
	return database, nil
}

func (r *Revert) replay(ctx context.Context, at pglog.Position, use func(*pgx.Conn, catalog) error) error {
	if r.replays++; r.replays > maxReplays {
		return fmt.Errorf("these commits need more than %d replays; name fewer, and begin with the latest", maxReplays)
	}
	return r.past(ctx, at, r.database, func(conn *pgx.Conn) error {
		tables, err := readCatalog(ctx, conn)
		if err != nil {
			return err
		}
		return use(conn, tables)
	})
}

// fetchOld replays up to the first commit, and then up to each later one that needs something which that lacked.
func (r *Revert) fetchOld(ctx context.Context) error {
	for i, c := range r.commits {
		isLacking := func(x *row) bool { return x.first == c.Start && x.step == nil && !x.isIgnored }
		if i > 0 && len(c.Deleted) == 0 && !r.altersColumns(c) && !slices.ContainsFunc(r.rows, isLacking) {
			continue
		}
		err := r.replay(ctx, c.Start, func(conn *pgx.Conn, then catalog) error {
			if i == 0 {
				r.rows, r.inserted = trace(r.commits, then.with(r.tables))
			}
			return r.copyOld(ctx, conn, then, c)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// fetchNew finds what the updates have written. The live server has that unless a row has been changed again.
func (r *Revert) fetchNew(ctx context.Context) error {
	// lacking returns the end of the latest commit whose result is missing, or 0.
	lacking := func() (end pglog.Position) {
		for _, x := range r.rows {
			if x.lacksNew() {
				end = max(end, x.end)
			}
		}
		return end
	}
	if lacking() == 0 {
		return nil
	}
	present, err := r.server.Connect(ctx, r.database)
	if err != nil {
		return err
	}
	defer present.Close(ctx)
	if _, err = present.Exec(ctx, settingsSQL); err == nil {
		err = r.copyNew(ctx, present, r.tables)
	}
	for end := lacking(); end != 0 && err == nil; {
		err = r.replay(ctx, end, func(conn *pgx.Conn, then catalog) error { return r.copyNew(ctx, conn, then) })
		last := end
		if end = lacking(); end == last && err == nil {
			err = Refusal{r.commits[0].Start, "the commit has also moved the rows that it has updated"}
		}
	}
	return err
}
