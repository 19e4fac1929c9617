//go:build e2e

// This file tests a fleet on a managed PostgreSQL plan that allows few connections, and whose schema "public" belongs to the provider.

package install

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/postgres"
)

func TestOneDaemonFitsASmallPostgresConnectionLimit(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	const init = "forgeyard init --daemon 10.0.0.11 --agent 10.0.0.21 --cas file:///mnt/shared/store" + adminURL
	require.NotContains(t, s.run(init), "connections")
	s.sql(postgres.Superuser, "ALTER ROLE forgeyard_app CONNECTION LIMIT 22")
	const warning = "has only 22 connections for the fleet, and the daemon needs up to 25; set postgres.connections to 22"
	require.Contains(t, unwrapped(s.run(init)), warning)
	require.Contains(t, unwrapped(s.run("forgeyard fleet plan")), warning)

	t.Log("with the smallest pools, a busy daemon stays within their limit")
	// Allow two spare connections, because a closed session counts until its process has exited.
	s.sql(postgres.Superuser, "ALTER ROLE forgeyard_app CONNECTION LIMIT 14")
	require.NotContains(t, s.run(`sed -i 's/^    postgres: ($/& connections: 12,/' fleet/settings.ron; forgeyard fleet apply`), "connections for the fleet")
	require.NotContains(t, s.run(". fleet/env; forgeyard cluster doctor"), "FY-CHECK-072")
	s.run(`. fleet/env; seq 24 | xargs -P 24 -I N sh -c 'echo N >fileN && forgeyard release create shop N --file fileN && forgeyard run exec -- echo N'`)
	log, err := os.ReadFile(s.pg.LogFile())
	require.NoError(t, err)
	require.NotContains(t, string(log), "too many connections")

	s.sql(postgres.Superuser, "ALTER ROLE forgeyard_app CONNECTION LIMIT 35")
	require.Contains(t, unwrapped(s.run("forgeyard fleet add daemon 10.0.0.12 10.0.0.13")), "3 daemons need up to 36; raise max_connections")
	s.await(". fleet/env; forgeyard cluster doctor | grep FY-CHECK-072")
}

func unwrapped(text string) string { return strings.Join(strings.Fields(text), " ") }

// On Azure, the schema "public" of a new database belongs to one of Azure's own PostgreSQL roles. Even
// the database's owner cannot create tables in it.
func TestFleetDoesNotUseThePublicSchema(t *testing.T) {
	t.Parallel()
	s := newBackupSite(t, debianRestic(t))
	s.sql(postgres.Superuser, "CREATE ROLE provider_admin ROLE admin")
	for _, template := range []string{"template0", "template1"} {
		s.sql(postgres.Superuser, "ALTER DATABASE "+template+" ALLOW_CONNECTIONS true")
		s.sqlIn(template, "ALTER SCHEMA public OWNER TO provider_admin")
	}
	s.run("forgeyard init --name shop --cas file:///mnt/shared/forgeyard --daemon 10.0.0.11" + adminURL + `; forgeyard fleet apply; . fleet/env
		echo 1 >file; forgeyard release create shop 1 --file file`)
	s.refuses(`psql "$(cat fleet/postgres/owner.url)" -c 'CREATE TABLE public.t ()'`, "permission denied for schema public")
	s.setUpBackup()
	require.Contains(t, s.run(drill+adminURL), "the dump was loaded")
}
