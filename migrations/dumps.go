// This file waits for pg_dump. A dump locks all tables until it ends. A migration that queued for such a lock would block every
// reader that came after it.

package migrations

import (
	"context"
	"database/sql"
	"fmt"
	"time"
)

const dumpsSQL = `SELECT coalesce(min(pid), 0) FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'pg_dump'`

// awaitDumps returns nil when no dump of the database is running, and a *LockedError if one outlasts the wait.
func awaitDumps(ctx context.Context, db *sql.DB, wait time.Duration) error {
	for deadline := time.Now().Add(wait); ; {
		var pid int
		if err := db.QueryRowContext(ctx, dumpsSQL).Scan(&pid); err != nil || pid == 0 {
			return err
		}
		if time.Now().After(deadline) {
			return &LockedError{Waited: wait, Holder: fmt.Sprint("pg_dump, backend pid ", pid)}
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(100 * time.Millisecond):
		}
	}
}
