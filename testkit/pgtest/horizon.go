// This file waits for PostgreSQL's transaction horizon, pg_snapshot_xmin. All databases of a server share it, so an open
// transaction in any concurrent test holds it back.

package pgtest

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"
)

const awaitHorizonSQL = `
DO $$ DECLARE committed xid8 := pg_snapshot_xmax(pg_current_snapshot());
BEGIN
  WHILE pg_snapshot_xmin(pg_current_snapshot()) < committed LOOP PERFORM pg_sleep(0.005); END LOOP;
END $$`

// AwaitHorizon waits until all committed transactions are older than pg_snapshot_xmin, the oldest transaction still open. Until
// then, outbox readers and retention ignore the rows that those transactions wrote. The test fails if the wait takes a minute.
func (d *Database) AwaitHorizon(t testing.TB) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), setupTimeout)
	defer cancel()
	err := server{host: d.Host, port: d.Port}.admin(ctx, func(c *pgx.Conn) error {
		_, err := c.Exec(ctx, awaitHorizonSQL)
		return err
	})
	if err != nil {
		t.Fatalf("pgtest: wait for the end of older transactions: %v", err)
	}
}
