// This file finds the unlogged tables of a server, whose rows its WAL lacks.

package pglog

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
)

const (
	// unloggedRest is by how much the pause between two searches for unlogged tables exceeds the last search.
	unloggedRest = 50
	// unloggedTimeout limits one search.
	unloggedTimeout = 30 * time.Second
)

// watchUnlogged keeps Status.Unlogged up to date until ctx is cancelled. It asks only after the WAL has grown.
func (r *Receiver) watchUnlogged(ctx context.Context) {
	var searched Position
	var lastErr error
	for pause := time.Second; ; {
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
		status, began := r.Status(), time.Now()
		if pause = time.Second; !status.Current || status.Stored == searched {
			continue
		}
		searching, cancel := context.WithTimeout(ctx, unloggedTimeout)
		tables, err := r.Server.Unlogged(searching)
		cancel()
		if isNews := err != nil && lastErr == nil && ctx.Err() == nil; isNews && r.Logger != nil {
			r.Logger.Warn("cannot search for unlogged tables; will retry", "err", err)
		}
		lastErr = err
		if pause = max(MaxLoss, unloggedRest*time.Since(began)); err == nil { // Otherwise the last result stays.
			searched = status.Stored
			r.update(func(status *Status) { status.Unlogged = append([]string{}, tables...) })
		}
	}
}

// Unlogged returns some of the tables whose rows the log lacks, as DATABASE.SCHEMA.TABLE.
func (s Server) Unlogged(ctx context.Context) (tables []string, err error) {
	databases, err := s.column(ctx, databasesSQL)
	if err != nil {
		return nil, err
	}
	for _, name := range databases {
		found, err := s.UnloggedIn(ctx, name)
		if err != nil {
			return nil, err
		}
		tables = append(tables, found...)
	}
	return tables, nil
}

// Schema names some relations of one schema.
type Schema struct {
	Database, Name string
	Relations      []string
}

// EmptyUnlogged returns the unlogged tables that have no rows, with the unlogged sequences of their schemas.
func (s Server) EmptyUnlogged(ctx context.Context) (schemas []Schema, err error) {
	const emptySQL = `
SELECT current_database()::text, nspname::text, array_agg(relname::text)
  FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
 WHERE relpersistence = 'u' AND (relkind = 'S' OR relkind = 'r' AND pg_relation_size(c.oid) = 0)
 GROUP BY nspname HAVING bool_or(relkind = 'r')`
	databases, err := s.column(ctx, databasesSQL)
	for i := 0; i < len(databases) && err == nil; i++ {
		err = s.in(databases[i]).session(ctx, func(conn *pgx.Conn) error {
			rows, _ := conn.Query(ctx, emptySQL) // AppendRows returns the error.
			schemas, err = pgx.AppendRows(schemas, rows, pgx.RowToStructByPos[Schema])
			return err
		})
	}
	return schemas, err
}

// UnloggedIn is like Unlogged for one database.
func (s Server) UnloggedIn(ctx context.Context, database string) ([]string, error) {
	const tablesSQL = `SELECT format('%I.%s', current_database(), oid::regclass) FROM pg_class
 WHERE relpersistence = 'u' AND relkind = 'r' ORDER BY 1 LIMIT 10`
	return s.in(database).column(ctx, tablesSQL)
}
