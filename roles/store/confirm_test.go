// This test covers a commit whose wait for the standby was cancelled.

package store

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/postgres"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestRetriedWriteWaitsForTheStandbyEvenIfItChangesNothing(t *testing.T) {
	sample.Long(t)
	ctx := t.Context()
	s, servers := replicated(t, 1)
	primary, standby := servers[0], servers[1]
	_, err := session(t, primary.DSN(postgres.Superuser, "forgeyard")).Exec(ctx, "CREATE TABLE once (key int PRIMARY KEY); GRANT ALL ON once TO forgeyard_app")
	require.NoError(t, err)
	insert := func(b *pgx.Batch) { b.Queue("INSERT INTO once VALUES (1) ON CONFLICT DO NOTHING") }
	// interrupt runs the function "call", and cancels it once a connection of the named pool is waiting
	// for synchronous replication. It returns the function's error.
	interrupt := func(pool string, call func(context.Context) error) error {
		const waiting = "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND application_name = 'forgeyard ' || $1) = $2"
		calling, cancel := context.WithCancel(ctx)
		result := make(chan error, 1)
		go func() { defer cancel(); result <- call(calling) }()
		require.NoError(t, primary.Await(calling, "postgres", waiting, pool, true), "the call has not waited for the standby")
		cancel()
		require.NoError(t, primary.Await(ctx, "postgres", waiting, pool, false))
		return <-result
	}

	require.NoError(t, standby.Pause())
	require.ErrorIs(t, interrupt("app", func(ctx context.Context) error { return s.Batch(ctx, insert) }), ErrUnknown)
	confirm := s.Confirmation()
	var rows int
	require.NoError(t, s.QueryRow(ctx, "SELECT count(*) FROM once").Scan(&rows))
	require.Equal(t, 1, rows, "PostgreSQL shows the row that no standby has")
	require.ErrorIs(t, interrupt("app", confirm), ErrUnknown)
	require.ErrorIs(t, interrupt("leases", func(ctx context.Context) error { return s.LeaseWork().Batch(ctx, insert) }), ErrUnknown)

	require.NoError(t, standby.Resume())
	require.NoError(t, confirm(ctx))
	require.NoError(t, s.LeaseWork().Batch(ctx, insert))

	t.Log("what was read before a failover cannot be confirmed after it")
	require.NoError(t, standby.Promote(ctx))
	require.NoError(t, primary.Stop(ctx))
	require.Eventually(t, func() bool {
		return s.history.timeline.Load() == 2 && s.Batch(ctx, insert) == nil
	}, time.Minute, 10*time.Millisecond)
	require.ErrorContains(t, confirm(ctx), "failed over")
	require.NoError(t, s.Confirmation()(ctx))
}
