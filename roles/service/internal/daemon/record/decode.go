// This file decodes database rows into a Snapshot. A row that cannot be decoded causes an error only for the environment that it belongs to.

package record

import (
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"
)

// reader adds the queries that load a Snapshot to a batch.
type reader struct {
	batch       *pgx.Batch
	environment string           // "" for all
	unreadable  map[string]error // the errors of rows that could not be decoded, by environment
}

// queueRows queues a query for the rows of environment $1, or of all environments if $1 is empty. The query must return a column named environment.
// Rows that cannot be decoded are skipped, and their errors go into r.unreadable. The argument "what" describes such a row in its error.
func queueRows[T any](r reader, what string, list *[]T, scan pgx.RowToFunc[T], sql string) {
	if r.environment != "" { // use a separate statement for one environment, so that its cached plan can use the index on the name
		sql = strings.ReplaceAll(sql, "$1 IN ('', ", "$1 IN (")
	}
	r.batch.Queue(sql, r.environment).Query(decodeRows(r.unreadable, what, list, scan))
}

// QueueReadable adds a query to b, and decodes its rows into the given list. The query must have a column
// named "environment". A row that cannot be decoded is skipped, and its error is stored in the map
// "unreadable" under the row's environment. The parameter "what" describes the kind of row for that error.
func QueueReadable[T any](b *pgx.Batch, unreadable map[string]error, what string, list *[]T, sql string, args ...any) {
	b.Queue(sql, args...).Query(decodeRows(unreadable, what, list, pgx.RowToStructByPos[T]))
}

func decodeRows[T any](unreadable map[string]error, what string, list *[]T, scan pgx.RowToFunc[T]) func(pgx.Rows) error {
	return func(rows pgx.Rows) error {
		*list = nil
		for row := (&tolerantRow{Rows: rows}); rows.Next(); {
			value, err := scan(row)
			if err == nil {
				*list = append(*list, value)
			} else if name := row.environment(); unreadable[name] == nil {
				unreadable[name] = fmt.Errorf("%s cannot be read from the database: %w", what, err)
			}
		}
		return rows.Err()
	}
}

// tolerantRow wraps pgx.Rows so that a Scan error does not close the result set, and later rows can
// still be read. Every call of Scan must pass the same destination types.
type tolerantRow struct {
	pgx.Rows
	plans []pgtype.ScanPlan
}

// Scan reads the first len(targets) columns.
func (r *tolerantRow) Scan(targets ...any) error {
	columns, values := r.FieldDescriptions(), r.RawValues()
	for i, target := range targets {
		if i == len(r.plans) {
			r.plans = append(r.plans, r.Conn().TypeMap().PlanScan(columns[i].DataTypeOID, columns[i].Format, target))
		}
		if err := r.plans[i].Scan(values[i], target); err != nil {
			return err
		}
	}
	return nil
}

func (r *tolerantRow) environment() string {
	i := slices.IndexFunc(r.FieldDescriptions(), func(c pgconn.FieldDescription) bool { return c.Name == "environment" })
	return string(r.RawValues()[i])
}
