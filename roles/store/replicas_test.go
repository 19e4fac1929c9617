// This file starts a primary with real standbys for tests.

package store

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/testkit/postgres"
)

// startReplicable starts a server that can have standbys. Pass postgres.Start for a primary, or another server's StartStandby method for a standby.
func startReplicable(t *testing.T, start func(context.Context, postgres.Options) (*postgres.Server, error)) *postgres.Server {
	dir, err := os.MkdirTemp("/tmp", "fypg")
	require.NoError(t, err)
	srv, err := start(t.Context(), postgres.Options{Dir: dir, Remove: true, Extra: postgres.Replicable()})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, srv.Stop(context.Background())) })
	return srv
}

// replicated starts a primary whose commits wait for any one of its standbys, and a store whose DSN names all these servers.
func replicated(t *testing.T, standbys int) (*Store, []*postgres.Server) {
	ctx, primary := t.Context(), startReplicable(t, postgres.Start)
	require.NoError(t, primary.Bootstrap(ctx, "forgeyard"))
	servers, hosts := []*postgres.Server{primary}, []string{primary.Host()}
	for range standbys {
		standby := startReplicable(t, primary.StartStandby)
		servers, hosts = append(servers, standby), append(hosts, standby.Host())
	}
	require.NoError(t, primary.Configure(ctx, "synchronous_standby_names", "ANY 1 (*)"))
	require.NoError(t, primary.Await(ctx, "postgres", "SELECT count(*) = $1 FROM pg_stat_replication WHERE sync_state = 'quorum'", standbys))
	dsn := fmt.Sprintf("host=%s port=%d dbname=forgeyard sslmode=disable user=", strings.Join(hosts, ","), primary.Port())
	s, err := Open(ctx, Config{
		Owner: dsn + "forgeyard_owner", App: dsn + "forgeyard_app", Cluster: cluster.NewClusterID(),
		Witness: NewWitness(cluster.NewNodeID(), Witnessed{}, func(context.Context) {}),
	})
	require.NoError(t, err)
	t.Cleanup(s.Close)
	require.NoError(t, s.Migrate(ctx))
	require.Eventually(t, func() bool { ok, _ := s.Writable(); return ok }, time.Minute, 10*time.Millisecond)
	return s, servers
}
