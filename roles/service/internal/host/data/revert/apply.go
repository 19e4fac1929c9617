// This file puts the rows back in one transaction. No trigger fires, because their effects are part of the mistake, so
// the transaction checks the foreign keys itself.
//
// In the statements, t is a live row, o its values before the commits, and n those after them.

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
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	// maxListed limits the conflicts in a report.
	maxListed = 20
	// In a deadlock the revert notices first, so that it gives way and the application's request does not fail.
	beginSQL = "BEGIN; SET LOCAL session_replication_role = replica; SET LOCAL deadlock_timeout = '20ms'; " +
		"SET LOCAL lock_timeout = '5s'; SET LOCAL synchronous_commit = on"
	deadlock, lockTimeout, forbidden, integrityClass = "40P01", "55P03", "42501", "23"
	maxRetries                                       = 5
)

// attempt is one transaction.
type attempt struct {
	*Revert
	keepsNewer bool
	report     model.RevertReport
	blocked    map[*step][]int64 // the rows that cannot be written
}

// Apply reverts the rows, and commits that if `commits` is true. If any conflicts with a later write, it changes
// nothing, unless `keepsNewer` is true.
func (r *Revert) Apply(ctx context.Context, keepsNewer, commits bool) (model.RevertReport, error) {
	constraints, err := readConstraints(ctx, r.live)
	for _, s := range r.steps {
		if err == nil {
			_, err = r.live.Exec(ctx, "UPDATE "+s.old+" SET forgeyard_skipped = false WHERE forgeyard_skipped")
		}
	}
	var skipped model.RevertReport // has the conflicts of the rows that are left out
	for retries := 0; err == nil; {
		a := attempt{Revert: r, keepsNewer: keepsNewer, report: skipped, blocked: map[*step][]int64{}}
		a.report.Inserted = r.inserted
		ofColumns, err := a.run(ctx, constraints)
		skipped.Conflicts, skipped.More = a.report.Conflicts, a.report.More
		a.report.Conflicts, a.report.More = slices.Clone(a.report.Conflicts), a.report.More+ofColumns.More
		for _, text := range ofColumns.Conflicts {
			note(&a.report, text)
		}
		a.report.IsRefused = len(a.report.Conflicts) > 0 && !keepsNewer
		if err == nil && commits && len(a.blocked) == 0 && !a.report.IsRefused {
			if err = a.advanceSequences(ctx); err == nil {
				_, err = r.live.Exec(ctx, "COMMIT")
			}
			a.report.IsDone = err == nil
			return a.report, err
		}
		_, unfinished := r.live.Exec(ctx, "ROLLBACK")
		if code := codeOf(err); (code == deadlock || code == lockTimeout) && retries < maxRetries {
			retries, err = retries+1, nil
		} else if err != nil || len(a.blocked) == 0 || a.report.IsRefused {
			return a.report, errors.Join(err, unfinished)
		}
		for s, rows := range a.blocked {
			const skipSQL = "UPDATE %s SET forgeyard_skipped = true WHERE forgeyard_row = ANY ($1)"
			if _, err := r.live.Exec(ctx, fmt.Sprintf(skipSQL, s.old), rows); err != nil {
				return a.report, err
			}
		}
	}
	return skipped, err
}

func codeOf(err error) string {
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok {
		return refusal.Code
	}
	return ""
}

func note(r *model.RevertReport, conflict string) {
	if len(r.Conflicts) < maxListed {
		r.Conflicts = append(r.Conflicts, conflict)
	} else {
		r.More++
	}
}

// run leaves the transaction open. It returns the conflicts of single columns, which keep no row from being written.
func (a *attempt) run(ctx context.Context, constraints []constraint) (ofColumns model.RevertReport, err error) {
	if _, err := a.live.Exec(ctx, beginSQL); codeOf(err) == forbidden {
		return ofColumns, errors.New("the role of the URL may not keep triggers from firing; " +
			"it must own the database, and the fleet needs one: forgeyard fleet apply")
	} else if err != nil {
		return ofColumns, err
	}
	for _, s := range slices.Backward(a.steps) {
		var restored, returned int64
		if len(s.changed) > 0 {
			err = a.find(ctx, s.columnConflictsSQL(), func(_ int64, text string) { note(&ofColumns, s.Shown+" "+text) })
			if err == nil {
				restored, err = a.write(ctx, s, s.updateSQL())
			}
		}
		if err == nil {
			err = a.block(ctx, s, s.takenSQL())
		}
		if err == nil {
			returned, err = a.write(ctx, s, s.insertSQL())
		}
		if err != nil {
			return ofColumns, err
		}
		a.report.Add(s.Shown, returned, restored)
	}
	for _, c := range constraints {
		for _, s := range a.steps {
			for _, query := range a.checksOf(c, s) {
				if err := a.block(ctx, s, query); err != nil {
					return ofColumns, err
				}
			}
		}
	}
	return ofColumns, nil
}

// find runs a query for the numbers of rows, each with a text.
func (a *attempt) find(ctx context.Context, query string, f func(row int64, text string)) error {
	var row int64
	var text string
	rows, _ := a.live.Query(ctx, query) // ForEachRow returns the error.
	_, err := pgx.ForEachRow(rows, []any{&row, &text}, func() error { f(row, text); return nil })
	return err
}

// block notes the rows of a step that such a query finds.
func (a *attempt) block(ctx context.Context, s *step, query string) error {
	return a.find(ctx, query, func(row int64, text string) {
		a.blocked[s] = append(a.blocked[s], row)
		note(&a.report, s.Shown+" "+text)
	})
}

// write runs a statement for all rows of a step. If the server refuses that, it finds the rows that are to blame by
// halving their range. It tries those again while others succeed, because one may hold the unique value of another.
func (a *attempt) write(ctx context.Context, s *step, statement string) (written int64, err error) {
	causes := map[int64]string{}
	var try func(from, to int64) error
	try = func(from, to int64) error {
		tag, err := a.live.Exec(ctx, fmt.Sprintf("SAVEPOINT s; %s AND o.forgeyard_row BETWEEN %d AND %d", statement,
			from, to))
		refusal, _ := errors.AsType[*pgconn.PgError](err)
		if err == nil {
			written += tag.RowsAffected()
			_, err = a.live.Exec(ctx, "RELEASE s")
			return err
		} else if !strings.HasPrefix(codeOf(err), integrityClass) {
			return err
		} else if _, err := a.live.Exec(ctx, "ROLLBACK TO s; RELEASE s"); err != nil || from == to {
			causes[from] = fmt.Sprintf("%s: %.300s", refusal.Message, refusal.Detail)
			return err
		}
		if err := try(from, from+(to-from)/2); err != nil {
			return err
		}
		return try(from+(to-from)/2+1, to)
	}
	err = try(0, s.lastRow)
	for before := int64(0); len(causes) > 0 && written > before && err == nil; {
		before = written
		for _, row := range slices.Backward(slices.Sorted(maps.Keys(causes))) {
			if delete(causes, row); err == nil {
				err = try(row, row)
			}
		}
	}
	for _, row := range slices.Sorted(maps.Keys(causes)) {
		a.blocked[s] = append(a.blocked[s], row)
		note(&a.report, s.Shown+": "+causes[row])
	}
	return written, err
}

func equal(a string, columns []string, b string, others []string) string {
	return "(" + list(a, columns) + ") = (" + list(b, others) + ")"
}

func (s *step) sameKey(a, b string) string { return equal(a, s.Key, b, s.Key) }

func (s *step) sameRow(a, b string) string {
	return fmt.Sprintf(`ROW(%s)::text COLLATE "C" = ROW(%s)::text`, list(a, s.Written), list(b, s.Written))
}

func literal(text string) string { return "'" + strings.ReplaceAll(text, "'", "''") + "'" }

// describe selects the number of the row o, and a text that begins with its key.
func (s *step) describe(text string) string {
	return fmt.Sprintf("SELECT o.forgeyard_row, concat(%s, ROW(%s), ': ', %s)",
		literal("("+strings.Join(s.Key, ", ")+")="), list("o", s.Key), text)
}

// isItself holds if t is the row that the commits have written. If they have changed its key, another may have that
// now.
func (s *step) isItself() string {
	return "(" + s.sameKey("o", "n") + " OR " + s.sameRow("t", "n") + ")"
}

// columnConflictsSQL locks the updated rows, and selects those in which a later write has changed the same column.
func (s *step) columnConflictsSQL() string {
	conflicts := each(s.changed, ", ", func(c string) string {
		value := func(alias string) string { return "left(quote_nullable(" + alias + "." + c + "::text), 80)" }
		return fmt.Sprintf("CASE WHEN %s AND %s AND %s THEN concat(%s, %s, ', became ', %s, ', and is now ', %s) END",
			differ("o", "n", c), differ("t", "n", c), differ("t", "o", c), literal(c+" was "),
			value("o"), value("n"), value("t"))
	})
	text := fmt.Sprintf("CASE WHEN %s THEN concat_ws('; ', %s) ELSE 'its key was changed, and the row again since' END",
		s.isItself(), conflicts)
	return fmt.Sprintf("WITH locked (n, key, text) AS MATERIALIZED (%s, %s FROM %s JOIN %s t ON %s "+
		"FOR NO KEY UPDATE OF t) SELECT n, key || text FROM locked WHERE text <> '' ORDER BY n",
		s.describe("''"), text, s.pairs(), s.Name, s.sameKey("t", "n"))
}

// updateSQL restores each column that still has the value of the mistake.
func (s *step) updateSQL() string {
	set := each(s.changed, ",\n    ", func(c string) string {
		return fmt.Sprintf("%s = CASE WHEN %s THEN t.%[1]s ELSE o.%[1]s END", c, differ("t", "n", c))
	})
	isNeeded := each(s.changed, "\n     OR ", func(c string) string {
		return differ("o", "n", c) + " AND NOT " + differ("t", "n", c)
	})
	return fmt.Sprintf("UPDATE %s t SET\n    %s\n  FROM %s\n WHERE %s AND NOT o.forgeyard_skipped\n"+
		"   AND %s\n   AND (%s)",
		s.Name, set, s.pairs(), s.sameKey("t", "n"), s.isItself(), isNeeded)
}

// takenSQL selects the deleted rows whose key another row has now.
func (s *step) takenSQL() string {
	text := "'its key is taken by ', left(ROW(" + list("t", s.Columns) + ")::text, 200)"
	return fmt.Sprintf("%s FROM %s o JOIN %s t ON %s WHERE o.forgeyard_deleted AND NOT o.forgeyard_skipped AND NOT %s "+
		"ORDER BY 1", s.describe(text), s.old, s.Name, s.sameKey("t", "o"), s.sameRow("t", "o"))
}

func (s *step) insertSQL() string {
	return fmt.Sprintf("INSERT INTO %s (%s) OVERRIDING SYSTEM VALUE\nSELECT %s FROM %s o\n WHERE o.forgeyard_deleted "+
		"AND NOT o.forgeyard_skipped AND NOT EXISTS (SELECT FROM %s t WHERE %s)", strings.TrimPrefix(s.Name, "ONLY "),
		strings.Join(s.Written, ", "), list("o", s.Written), s.old, s.Name, s.sameKey("t", "o"))
}

// checksOf returns the queries for the rows of a step that break a constraint, now that they are written.
func (a *attempt) checksOf(c constraint, s *step) (queries []string) {
	child, parent := a.tables.byOID[c.Table], a.tables.byOID[c.Parent]
	if child == nil || c.Parent != 0 && parent == nil { // It has been created meanwhile.
		return nil
	}
	hasValues := "ROW(" + list("t", c.Columns) + ") IS NOT NULL"
	written := fmt.Sprintf(" FROM %s o JOIN %s t ON %s WHERE NOT o.forgeyard_skipped",
		s.old, child.Name, s.sameKey("t", "o"))
	because := func(cause string) string {
		return s.describe(literal(cause+" of "+c.Name+", ") + ", ROW(" + list("t", c.Columns) + ")")
	}
	if parent == nil {
		isEqual := equal("t", c.Columns, "p", c.Columns)
		if c.NullsAreUnique {
			isEqual = strings.Replace(isEqual, ") = (", ") IS NOT DISTINCT FROM (", 1)
		}
		if child.Target == s.OID {
			queries = append(queries, fmt.Sprintf("%s%s AND (SELECT count(*) FROM %s p WHERE %s) > 1",
				because("another row has its value"), written, child.Name, isEqual))
		}
		return queries
	}
	// The lock keeps the parent from being deleted before the commit.
	isOrphan := fmt.Sprintf("%s AND NOT EXISTS (SELECT FROM %s p WHERE %s FOR KEY SHARE)",
		hasValues, parent.Name, equal("t", c.Columns, "p", c.Keys))
	if child.Target == s.OID {
		queries = append(queries, because("no row has its key")+written+" AND "+isOrphan)
		for _, other := range a.steps { // A row must not end up with a stranger that has taken its parent's key.
			if other.OID == parent.Target {
				queries = append(queries, fmt.Sprintf("%s%s AND (%s) IN (SELECT %s FROM %s p "+
					"WHERE p.forgeyard_skipped AND p.forgeyard_deleted) AND (%[3]s) IS NOT DISTINCT FROM (%[6]s)",
					because("a row that stays away has its key"), written, list("t", c.Columns), list("p", c.Keys),
					other.old, list("o", c.Columns)))
			}
		}
	}
	changesKey := slices.ContainsFunc(c.Keys, func(key string) bool { return slices.Contains(s.changed, key) })
	if parent.Target == s.OID && changesKey {
		queries = append(queries, fmt.Sprintf("%s FROM %s JOIN %s t ON %s WHERE NOT o.forgeyard_skipped AND %s",
			because("a later row needs its present key"), s.pairs(), child.Name, equal("t", c.Columns, "n", c.Keys),
			isOrphan))
	}
	return queries
}

// advanceSequences keeps new rows from getting the numbers of those that are back after TRUNCATE RESTART IDENTITY.
func (a *attempt) advanceSequences(ctx context.Context) error {
	const sequencesSQL = `
SELECT 0, format('SELECT setval(%L, n) FROM (SELECT max(%I) n FROM %s) m WHERE n >= (SELECT last_value FROM %1$s)',
                 name, attname, attrelid::regclass)
  FROM pg_attribute, pg_get_serial_sequence(attrelid::regclass::text, attname) name
 WHERE attrelid = `
	for _, s := range a.steps {
		var statements []string
		query := sequencesSQL + fmt.Sprint(s.OID) + " AND attnum > 0 AND NOT attisdropped AND name IS NOT NULL"
		if !s.wasTruncated {
			continue
		}
		if err := a.find(ctx, query, func(_ int64, text string) { statements = append(statements, text) }); err != nil {
			return err
		}
		if _, err := a.live.Exec(ctx, strings.Join(statements, ";")); err != nil {
			return err
		}
	}
	return nil
}

// WriteSQL writes a script for psql that does what the last call of Apply has tried, without its checks.
func (r *Revert) WriteSQL(ctx context.Context, w io.Writer) error {
	script := func(text string) { _, _ = io.WriteString(w, text) } // The next COPY reports an error.
	script("SET DateStyle = ISO; " + settingsSQL + ";\n" + beginSQL + ";\n")
	for _, s := range slices.Backward(r.steps) {
		script(s.createSQL(s.old) + ";\nALTER TABLE " + s.old + " ADD forgeyard_skipped bool;\n" + s.createSQL(s.new) +
			";\n")
		for _, name := range []string{s.old, s.new} {
			script("COPY " + name + " FROM STDIN;\n")
			if _, err := r.live.PgConn().CopyTo(ctx, w, "COPY "+name+" TO STDOUT"); err != nil {
				return err
			}
			script("\\.\n")
		}
		if len(s.changed) > 0 {
			script(s.updateSQL() + ";\n")
		}
		script(s.insertSQL() + ";\n")
	}
	script("COMMIT;\n")
	return nil
}
