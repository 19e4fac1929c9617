// Package dbclock makes the database's clock follow a test's virtual time, so that leases expire and schedules fire as they would in production.
package dbclock

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

// Step is the maximum by which the database's clock lags behind virtual time. It never runs ahead, so a lease cannot
// expire in the database before it expires for its agent.
const Step = 500 * time.Millisecond

// clockSQL creates the sequence from which the fake coordination.clock() reads the time. A sequence is
// used because all transactions see its new value immediately. The fake function (see OffsetSQL) has no
// FROM clause, so that PostgreSQL inlines it like the real one, instead of planning it in each statement.
const clockSQL = `
CREATE SEQUENCE public.harness_clock MINVALUE 0;
SELECT setval('public.harness_clock', 0);
GRANT SELECT ON public.harness_clock TO forgeyard_app, forgeyard_owner;`

// zero is what the database's clock shows when it starts. It is decades after virtual time.
var zero = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// OffsetSQL returns the statement that makes the database's clock run ahead of virtual time by the given duration.
func OffsetSQL(ahead time.Duration) string {
	return fmt.Sprintf(`
CREATE OR REPLACE FUNCTION coordination.clock() RETURNS timestamptz LANGUAGE sql VOLATILE PARALLEL SAFE
AS 'SELECT pg_catalog.timestamptz ''%s'' + pg_catalog.pg_sequence_last_value(''public.harness_clock'') * interval ''1 microsecond'''`,
		zero.Add(ahead).Format(time.RFC3339))
}

// Clock keeps the database's clock in step with virtual time.
type Clock struct {
	begun time.Time
	conn  *pgx.Conn
	stop  context.CancelFunc
	done  chan error
}

// Start takes control of a database's clock. Call it inside the synctest bubble.
func Start(ctx context.Context, dsn string) (*Clock, error) {
	conn, err := pgx.Connect(ctx, dsn)
	if err != nil {
		return nil, err
	}
	if _, err := conn.Exec(ctx, clockSQL+OffsetSQL(0)); err != nil {
		return nil, fmt.Errorf("take over the clock: %w", err)
	}
	ctx, cancel := context.WithCancel(ctx)
	c := &Clock{begun: time.Now(), conn: conn, stop: cancel, done: make(chan error, 1)}
	go func() { c.done <- c.run(ctx) }() // exits on Close
	return c, nil
}

// Virtual converts a reading of the database's clock to virtual time. It leaves a virtual time unchanged.
func (c *Clock) Virtual(t time.Time) time.Time {
	if t.Before(zero) {
		return t
	}
	return c.begun.Add(t.Sub(zero))
}

func (c *Clock) run(ctx context.Context) error {
	step := time.NewTicker(Step)
	defer step.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-step.C:
		}
		// Do not use ctx, because cancelling a statement halfway would break the connection.
		if _, err := c.conn.Exec(context.WithoutCancel(ctx), `SELECT setval('public.harness_clock', $1)`, time.Since(c.begun).Microseconds()); err != nil {
			return fmt.Errorf("move the clock: %w", err)
		}
	}
}

// Close stops the clock where it is.
func (c *Clock) Close() error {
	c.stop()
	err := <-c.done
	if closed := c.conn.Close(context.Background()); err == nil {
		err = closed
	}
	return err
}
