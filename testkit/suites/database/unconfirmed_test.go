//go:build e2e

// This file tests that a retried CI job does not report a release as created while a PostgreSQL failover could still lose it.

package database

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/postgres"
)

func TestRepeatedShipCommandWaitsForTheSynchronousStandby(t *testing.T) {
	s := start(t, fleet.Options{Dir: newDir(t), Nodes: 1})
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	primary := s.Postgres()
	standby, err := primary.StartStandby(ctx, postgres.Options{Dir: filepath.Join(s.Dir(), "standby"), Extra: postgres.Replicable()})
	require.NoError(t, err)
	defer standby.Kill()
	require.NoError(t, primary.Configure(ctx, "synchronous_standby_names", "*"))
	require.NoError(t, primary.Await(ctx, "postgres", "SELECT EXISTS (SELECT FROM pg_stat_replication WHERE sync_state = 'sync')"))
	const probedSince = "SELECT max(at) > (SELECT backend_start FROM pg_stat_activity WHERE pid = pg_backend_pid()) + '2 s' FROM coordination.witness"
	require.NoError(t, primary.Await(ctx, "forgeyard", probedSince), "the daemon has seen the standby")

	settings, service := filepath.Join(s.Dir(), "production.yaml"), filepath.Join(s.Dir(), "service.yaml")
	require.NoError(t, os.WriteFile(settings, []byte("{name: shop/production, hosts: web}"), 0o600))
	require.NoError(t, os.WriteFile(service, []byte("run: sleep 600"), 0o600))
	out, exit := s.cli("env", "set", settings)
	require.Zero(t, exit, out)
	job := []string{"ship", "shop/production", "--no-deploy", "--service", service, "--commit", "none"}
	out, exit = s.cli(job...)
	require.Zero(t, exit, out)

	// Pause PostgreSQL's standby, so that the next release is not replicated. This has the same effect as
	// cancelling the commit's wait for the standby.
	require.NoError(t, standby.Pause())
	out, exit = s.cli(append(job, "--timeout", "3s")...)
	require.NoError(t, standby.Resume())
	require.Equal(t, 6, exit, out)
	require.NotContains(t, out, "is ready")
	out, exit = s.cli(job...)
	require.Zero(t, exit, out)
	require.Contains(t, out, "exists already")
}
