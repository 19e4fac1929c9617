// This file tests the user names for a connection pooler that serves several projects, and the daemon's systemd unit.

package setup

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
)

func TestDatabaseLoginsKeepTheTenantSuffixForAConnectionPooler(t *testing.T) {
	for role, want := range map[string]string{"postgres": ".project", "postgres.project": "", "": ""} {
		require.Equal(t, want, tenantOf(&pgconn.Config{Host: "db", User: "postgres.project"}, role))
	}
	dir := t.TempDir()
	// Database.SQL does not connect to the server, so it must recognize a connection pooler from the host name alone.
	statements, err := Database{Admin: "postgres://postgres.project@eu.pooler.supabase.com/postgres", Name: "shop"}.SQL(dir)
	require.NoError(t, err)
	require.Contains(t, statements, "CREATE ROLE forgeyard_app LOGIN")
	login, err := readDSN(appFile(dir))
	require.NoError(t, err)
	require.Contains(t, login, "//forgeyard_app.project:")
}

func TestSystemdLetsTheDaemonStopItsOwnChildren(t *testing.T) {
	require.Subset(t, strings.Split(string(render(string(DaemonUnit), page{})), "\n"), []string{"KillMode=mixed", "OOMPolicy=continue"})
}
