// This file lets a test shift the database's clock.

package pgtest

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

// ShiftClock adds the offset d, which may be negative, to coordination.clock() in all sessions of this
// database. It replaces the SQL function, so that production code needs no setting that could shift its clock.
func (d *Database) ShiftClock(ctx context.Context, by time.Duration) error {
	conn, err := pgx.Connect(ctx, d.Owner)
	if err != nil {
		return fmt.Errorf("shift the clock: %w", err)
	}
	defer conn.Close(context.WithoutCancel(ctx))
	_, err = conn.Exec(ctx, fmt.Sprintf(`CREATE OR REPLACE FUNCTION coordination.clock() RETURNS timestamptz LANGUAGE sql VOLATILE PARALLEL SAFE
		AS 'SELECT pg_catalog.clock_timestamp() + %d * interval ''1 microsecond'''`, by.Microseconds()))
	if err != nil {
		return fmt.Errorf("shift the clock: %w", err)
	}
	return nil
}
