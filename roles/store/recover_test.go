// This test checks which of a DSN's hosts a recovery inspects and accepts.

package store

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/testkit/postgres"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestRecoverySkipsAnOldPrimary(t *testing.T) {
	sample.Long(t)
	ctx, id := t.Context(), cluster.NewClusterID()
	open := func(first, second *postgres.Server) *Store {
		dsn := fmt.Sprintf("host=%s,%s port=%d dbname=forgeyard sslmode=disable user=", first.Host(), second.Host(), first.Port())
		s, err := Open(ctx, Config{Owner: dsn + "forgeyard_owner", App: dsn + "forgeyard_app", Cluster: id})
		require.NoError(t, err)
		t.Cleanup(s.Close)
		return s
	}
	number := func(srv *postgres.Server, sql string) (n int) {
		require.NoError(t, session(t, srv.DSN(postgres.Superuser, "forgeyard")).QueryRow(ctx, sql).Scan(&n))
		return n
	}
	old := startReplicable(t, postgres.Start)
	require.NoError(t, old.Bootstrap(ctx, "forgeyard"))
	require.NoError(t, open(old, old).Migrate(ctx))
	number(old, "INSERT INTO coordination.witness VALUES ('a', 5, now()) RETURNING value")
	current := startReplicable(t, old.StartStandby)
	require.NoError(t, open(current, old).Migrate(ctx), "a recovery migrates first, and the first host may be a standby")
	require.NoError(t, current.Promote(ctx))
	number(current, "UPDATE coordination.witness SET value = 900 RETURNING value")

	s := open(old, current)
	in, err := s.Inspect(ctx)
	require.NoError(t, err)
	require.EqualValues(t, 2, in.Timeline, "the promoted server is described")
	require.NoError(t, s.Recover(ctx, in.Generation, 7))
	require.Equal(t, 7, number(current, "SELECT generation FROM coordination.cluster"))
	require.Equal(t, 1, number(old, "SELECT generation FROM coordination.cluster"))

	in, err = s.Inspect(ctx)
	require.NoError(t, err)
	require.EqualValues(t, 7, in.Generation, "an interrupted recovery goes on at the same server")
}
