// This file copies the old and the new values of the rows into temporary tables of the live server.

package revert

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// step has the rows of one table that one replay has found. Its two temporary tables have the table's columns after
// forgeyard_row, which is the index in Revert.rows, and forgeyard_deleted.
type step struct {
	*table       // of the live server
	old, new     string
	wasTruncated bool
	changed      []string // the written columns in which some update has changed something
	lastRow      int64
}

// copyOld copies the old rows that a server has just before a commit. They may be those of later commits too.
func (r *Revert) copyOld(ctx context.Context, conn *pgx.Conn, then catalog, c pglog.Commit) error {
	steps := map[uint32]*step{}
	stepOf := func(t *table) (s *step, err error) {
		if steps[t.Target] == nil {
			steps[t.Target], err = r.addStep(ctx, t, then, c)
		} else {
			err = r.checkFits(t, then, c)
		}
		return steps[t.Target], err
	}
	for _, t := range then.byOID {
		if now := r.tables.byOID[t.OID]; now != nil && len(now.Columns) < len(t.Columns) && r.altersColumns(c) {
			return r.checkFits(t, then, c)
		}
	}
	for _, f := range c.Deleted {
		if t := then.byFile[f.Number]; t != nil && t.Target != 0 {
			s, err := stepOf(t)
			if err == nil {
				err = r.copyTruncated(ctx, conn, t, s, then, c)
			}
			if err != nil {
				return err
			}
		}
	}
	wanted := map[uint32][]int{} // by file
	for n, x := range r.rows {
		isOfCommit := x.first == c.Start
		switch t := then.byFile[x.old.Number]; {
		case x.step != nil || x.isIgnored:
		case t == nil || t.Target == 0 || slices.Contains(c.Deleted, x.old.File):
			x.isIgnored = isOfCommit
		case isOfCommit || x.born < c.Start:
			// If the server lacks a row of this commit, then the commit has inserted it itself.
			wanted[t.File], x.isIgnored = append(wanted[t.File], n), isOfCommit
		}
	}
	for _, file := range slices.Sorted(maps.Keys(wanted)) {
		s, err := stepOf(then.byFile[file])
		if err != nil {
			return err
		}
		query := r.selectRows(then.byFile[file], s, wanted[file], func(x *row) pglog.Tuple { return x.old })
		if err := r.copy(ctx, conn, query, s.old); err != nil {
			return err
		}
	}
	for _, s := range steps {
		if err := r.eachRow(ctx, s.old, func(x *row) { x.step, x.isIgnored = s, false }); err != nil {
			return err
		}
	}
	return nil
}

// altersColumns reports whether a commit may have dropped a column, which changes no row of its table.
func (r *Revert) altersColumns(c pglog.Commit) bool {
	const attributeOID = 1249
	columns := pglog.File{Database: r.database, Number: r.tables.byOID[attributeOID].File}
	return c.Rows[pglog.Change{File: columns, Operation: pglog.Update}] > 0
}

// checkFits returns a Refusal unless the rows that a table had before a commit can be written now.
func (r *Revert) checkFits(t *table, then catalog, c pglog.Commit) error {
	old, now, itself := then.byOID[t.Target], r.tables.byOID[t.Target], r.tables.byOID[t.OID]
	refuse := func(format string) error { return Refusal{c.Start, fmt.Sprintf(format, t.Shown)} }
	switch {
	case now == nil || itself == nil:
		return refuse("the table %s has been dropped")
	case now.Shape != old.Shape:
		return refuse("the columns of the table %s have changed")
	case len(now.Key) == 0:
		return refuse("the table %s has no primary key")
	case itself.Obstacle != "":
		return Refusal{c.Start, "the table " + t.Shown + " cannot be written, because " + itself.Obstacle}
	}
	return nil
}

func (r *Revert) addStep(ctx context.Context, t *table, then catalog, c pglog.Commit) (*step, error) {
	if err := r.checkFits(t, then, c); err != nil {
		return nil, err
	}
	s := &step{table: r.tables.byOID[t.Target]}
	r.steps = append(r.steps, s)
	s.old, s.new = fmt.Sprint("pg_temp.old_", len(r.steps)), fmt.Sprint("pg_temp.new_", len(r.steps))
	_, err := r.live.Exec(ctx, s.createSQL(s.old)+";"+s.createSQL(s.new))
	return s, err
}

func (s *step) createSQL(name string) string {
	return fmt.Sprintf("CREATE TEMP TABLE %s AS SELECT 0::bigint forgeyard_row, false forgeyard_deleted, %s "+
		"FROM %s t WITH NO DATA", name, list("t", s.Columns), s.Name)
}

// copyTruncated copies all rows of a table whose file a commit has deleted. They get numbers beyond Revert.rows.
func (r *Revert) copyTruncated(
	ctx context.Context, conn *pgx.Conn, t *table, s *step, then catalog, c pglog.Commit,
) error {
	classes := pglog.File{Database: r.database, Number: then.byOID[pglog.ClassOID].File}
	if c.Rows[pglog.Change{File: classes, Operation: pglog.Delete}] > 0 {
		return Refusal{c.Start, "the commit has rewritten the table " + t.Shown + ", or dropped another"}
	}
	last := int64(len(r.rows))
	if err := r.live.QueryRow(ctx, "SELECT greatest(max(forgeyard_row), $1) FROM "+s.old,
		last).Scan(&last); err != nil {
		return err
	}
	s.wasTruncated = true
	query := fmt.Sprintf("SELECT %d + row_number() OVER (), true, %s FROM %s t", last, list("t", s.Columns), t.Name)
	return r.copy(ctx, conn, query, s.old)
}

// copyNew copies the results of updates that a server has. The number of their transaction tells them from others.
func (r *Revert) copyNew(ctx context.Context, conn *pgx.Conn, tables catalog) error {
	for _, s := range r.steps {
		wanted := map[uint32][]int{} // by file
		for n, x := range r.rows {
			if x.step == s && x.lacksNew() && tables.byFile[x.new.Number] != nil {
				wanted[x.new.Number] = append(wanted[x.new.Number], n)
			}
		}
		for file, numbers := range wanted {
			query := r.selectRows(tables.byFile[file], s, numbers, func(x *row) pglog.Tuple { return x.new })
			if err := r.copy(ctx, conn, query+" AND t.xmin = w.writer", s.new); err != nil {
				return err
			}
		}
		if err := r.eachRow(ctx, s.new, func(x *row) { x.hasNew = true }); err != nil {
			return err
		}
	}
	return nil
}

// selectRows returns a query for some rows of a table with storage. COPY takes no parameters.
func (r *Revert) selectRows(t *table, s *step, numbers []int, placeOf func(*row) pglog.Tuple) string {
	var places, indexes, writers []byte
	for _, n := range numbers {
		x := r.rows[n]
		places = fmt.Appendf(places, `,"(%d,%d)"`, placeOf(x).Block, placeOf(x).Offset)
		if indexes = fmt.Appendf(indexes, ",%d", n); x.isDeleted() {
			writers = append(writers, ",0"...)
		} else {
			writers = fmt.Appendf(writers, ",%d", x.writer)
		}
	}
	return fmt.Sprintf("SELECT w.n, w.writer = '0', %s FROM unnest('{%s}'::tid[], '{%s}'::bigint[], '{%s}'::xid[]) "+
		"w (place, n, writer) JOIN %s t ON t.ctid = w.place",
		list("t", s.Columns), places[1:], indexes[1:], writers[1:], t.Name)
}

// copy passes the result of a query into a temporary table of the live server.
func (r *Revert) copy(ctx context.Context, from *pgx.Conn, query, to string) error {
	in, out := io.Pipe()
	read := tasks.Async(func() error {
		_, err := from.PgConn().CopyTo(ctx, out, "COPY ("+query+") TO STDOUT")
		out.CloseWithError(err)
		return err
	})
	_, err := r.live.PgConn().CopyFrom(ctx, in, "COPY "+to+" FROM STDIN")
	_ = in.Close() // Closing a pipe cannot fail.
	return errors.Join(<-read, err)
}

// eachRow calls f for each of Revert.rows that a temporary table has.
func (r *Revert) eachRow(ctx context.Context, temporary string, f func(*row)) error {
	var n int
	rows, _ := r.live.Query(ctx, "SELECT forgeyard_row FROM "+temporary+" WHERE forgeyard_row < $1", len(r.rows))
	_, err := pgx.ForEachRow(rows, []any{&n}, func() error { f(r.rows[n]); return nil }) // It returns any error.
	return err
}

// finish indexes the temporary tables, and finds the columns that the updates have changed.
func (s *step) finish(ctx context.Context, live *pgx.Conn) error {
	const indexSQL = `ALTER TABLE %s ADD forgeyard_skipped bool DEFAULT false, ADD PRIMARY KEY (forgeyard_row);
ALTER TABLE %s ADD PRIMARY KEY (forgeyard_row); ANALYZE %[1]s, %[2]s`
	if _, err := live.Exec(ctx, fmt.Sprintf(indexSQL, s.old, s.new)); err != nil {
		return err
	}
	var isChanged []bool
	tests := each(s.Written, ", ", func(c string) string { return "bool_or(" + differ("o", "n", c) + ") IS TRUE" })
	query := fmt.Sprintf("SELECT ARRAY[%s], (SELECT coalesce(max(forgeyard_row), 0) FROM %s) FROM %s",
		tests, s.old, s.pairs())
	err := live.QueryRow(ctx, query).Scan(&isChanged, &s.lastRow)
	for i, changed := range isChanged {
		if changed {
			s.changed = append(s.changed, s.Written[i])
		}
	}
	return err
}

// pairs joins the old and the new values of the updated rows, as o and n.
func (s *step) pairs() string { return s.old + " o JOIN " + s.new + " n USING (forgeyard_row)" }

func each(columns []string, separator string, f func(column string) string) string {
	var parts []string
	for _, c := range columns {
		parts = append(parts, f(c))
	}
	return strings.Join(parts, separator)
}

func list(alias string, columns []string) string {
	return each(columns, ", ", func(c string) string { return alias + "." + c })
}

// differ compares texts, because some types have no equality, and others call different values equal.
func differ(a, b, column string) string {
	return fmt.Sprintf(`%s.%s::text COLLATE "C" IS DISTINCT FROM %s.%[2]s::text`, a, column, b)
}
