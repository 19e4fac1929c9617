// This file waits for the transaction horizon, which all databases of the server share: pg_snapshot_xmin is that of the
// oldest open transaction of any test that runs at the moment.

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

// AwaitHorizon returns once everything that has been committed lies below pg_snapshot_xmin, where readers of the outbox
// and retention take it. The test fails when an older transaction stays open for a minute.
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
