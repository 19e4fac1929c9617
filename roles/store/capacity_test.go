// These tests cover the sizes of the pools, and the count of the server's available connections.

package store

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
	"github.com/forgeyard/forgeyard/testkit/postgres"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestPoolSizesFitEveryAllowedConnectionLimit(t *testing.T) {
	require.Equal(t, poolSizes{app: 8, fenced: 6, reserved: 5, leases: 3}, divide(defaultConnections))
	require.Equal(t, config.MaxConnections, defaultConnections)
	for limit := config.MinConnections; limit <= config.MaxConnections; limit++ {
		s := divide(limit)
		require.Equal(t, limit, s.app+s.fenced+s.reserved+s.leases+otherConns)
		require.GreaterOrEqual(t, s.app, 3, limit)
	}
}

func TestSessionsEnableTCPKeepalives(t *testing.T) {
	s := open(t, pgtest.New(t))
	listening, err := s.Session(t.Context())
	require.NoError(t, err)
	defer listening.Close(t.Context())
	// The keep-alive settings read as zero over a Unix socket, so check only that the session has set them.
	const count = "SELECT count(*) FROM pg_settings WHERE name LIKE 'tcp\\_%' AND source = 'session'"
	var pooled, direct int
	require.NoError(t, s.QueryRow(t.Context(), count).Scan(&pooled))
	require.NoError(t, listening.QueryRow(t.Context(), count).Scan(&direct))
	require.Equal(t, []int{4, 4}, []int{pooled, direct})
}

func TestAvailableConnectionsAccountForLimitsAndOtherSessions(t *testing.T) {
	sample.Long(t)
	ctx, srv := t.Context(), startReplicable(t, postgres.Start)
	require.NoError(t, srv.Bootstrap(ctx, "forgeyard"))
	admin, app := session(t, srv.DSN(postgres.Superuser, "postgres")), session(t, srv.DSN("forgeyard_app", "forgeyard"))
	var limit int
	require.NoError(t, admin.QueryRow(ctx, "SELECT current_setting('max_connections')::int").Scan(&limit))
	expect := func(want int, why string) {
		t.Helper()
		got, err := AvailableConnections(ctx, app)
		require.NoError(t, err)
		require.Equal(t, want, got, why)
	}
	for sessions := 0; sessions != 2; { // Wait until the sessions from the test's setup have exited, which takes a moment after they are closed.
		require.NoError(t, admin.QueryRow(ctx, "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend'").Scan(&sessions))
	}
	expect(limit-3-1, "three are reserved, and the administrator has one")
	session(t, srv.DSN("forgeyard_app", "forgeyard"))
	expect(limit-3-1, "the fleet's own sessions count as available")
	session(t, srv.DSN(postgres.Superuser, "forgeyard"))
	session(t, srv.DSN("forgeyard_app", "postgres"))
	expect(limit-3-3, "the sessions of others do not")

	_, err := admin.Exec(ctx, "ALTER DATABASE forgeyard CONNECTION LIMIT 40")
	require.NoError(t, err)
	expect(39, "the database's limit is lower")
	_, err = admin.Exec(ctx, "ALTER ROLE forgeyard_app CONNECTION LIMIT 20")
	require.NoError(t, err)
	expect(19, "the role's limit is lower still")
}
