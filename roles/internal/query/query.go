// Package query queues statements in a batch, each with a destination for its result. The results are valid only once the batch has committed.
package query

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Batcher runs a batch in one transaction. store.Store implements it.
type Batcher interface {
	Batch(ctx context.Context, fill func(*pgx.Batch)) error
}

// Rows queues a query, and stores its rows in list. The function scan converts each row.
func Rows[T any](b *pgx.Batch, list *[]T, scan pgx.RowToFunc[T], sql string, args ...any) {
	b.Queue(sql, args...).Query(func(rows pgx.Rows) (err error) {
		*list, err = pgx.CollectRows(rows, scan)
		return err
	})
}

// Structs queues a query whose columns are the fields of T, in order.
func Structs[T any](b *pgx.Batch, list *[]T, sql string, args ...any) {
	Rows(b, list, pgx.RowToStructByPos[T], sql, args...)
}

// Column adds a single-column query to the batch. When the batch runs, the values are stored in *list.
func Column[T any](b *pgx.Batch, list *[]T, sql string, args ...any) {
	Rows(b, list, pgx.RowTo[T], sql, args...)
}

// Row queues a query that always returns one row of one column.
func Row[T any](b *pgx.Batch, value *T, sql string, args ...any) {
	b.Queue(sql, args...).QueryRow(func(row pgx.Row) error { return row.Scan(value) })
}

// Affected queues a statement and notes how many rows it changes.
func Affected(b *pgx.Batch, n *int64, sql string, args ...any) {
	b.Queue(sql, args...).Exec(func(tag pgconn.CommandTag) error {
		*n = tag.RowsAffected()
		return nil
	})
}

// PlanOnce makes the rest of a batch use the session's cached plans. It suits frequent statements that take longer to plan than
// to run, and whose best plan does not depend on their arguments.
func PlanOnce(b *pgx.Batch) {
	b.Queue(`SELECT set_config('plan_cache_mode', 'force_generic_plan', true)`)
}

// AvoidSorts makes the remaining statements of a batch read rows in index order where possible. Use it to fetch the
// next page of a large backlog. Otherwise a cached query plan would read and sort the whole backlog for each page.
func AvoidSorts(b *pgx.Batch) {
	b.Queue(`SELECT set_config('enable_sort', 'off', true), set_config('enable_incremental_sort', 'off', true)`)
}

// UniqueViolation is the SQLSTATE of a duplicate key.
const UniqueViolation = "23505"

// State returns the SQLSTATE code of an error, or "" if the error did not come from the PostgreSQL server.
func State(err error) string {
	if pg := (*pgconn.PgError)(nil); errors.As(err, &pg) {
		return pg.Code
	}
	return ""
}
