//go:build e2e

// This file tests the continuous backup of the fleet's own server. It gives a plain PostgreSQL the slot and the rights
// that Patroni has, and package hosts tests the real one.

package install

import (
	"fmt"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/fleetbackup"
	"github.com/forgeyard/forgeyard/testkit/postgres"
)

func TestFleetLogKeepsItsStreamAcrossARestartAndEndsAGap(t *testing.T) {
	s := newMovingSite(t, "forgeyard", postgres.Replicable()...)
	s.run("echo 'host replication all all scram-sha-256' >>pg_hba.conf")
	s.sql(postgres.Superuser, "ALTER ROLE forgeyard_owner REPLICATION; SELECT pg_reload_conf()")
	s.sql(postgres.Superuser, "SELECT pg_create_physical_replication_slot('"+fleetbackup.LogSlot+"', true)")
	ask := func(query string) string {
		return fmt.Sprintf(`psql -Atc "%s" '%s'`, query, s.pg.DSN(postgres.Superuser, "forgeyard"))
	}
	// restart returns the WAL stream once that has everything up to the restart.
	restart := func() string {
		s.kill(11)
		s.run(ask("SELECT now()") + " >killed; ssh 10.0.0.11 'systemctl enable forgeyard.service'")
		s.await(ask("SELECT (state->>'safe_until')::timestamptz > '$(cat killed)' FROM forge.fleet_log") + " | grep t")
		return s.run(ask("SELECT state->'history'->>'id', state->'base' FROM forge.fleet_log"))
	}
	first := restart()
	require.Regexp(t, `^\w+\|\{`, first)
	require.Equal(t, first, restart())

	t.Log("a piece is lost, and a replay on any daemon reports that")
	var last string
	all := minio.ListObjectsOptions{Recursive: true}
	for object := range s.bucket.Client.ListObjects(t.Context(), s.bucket.Name, all) {
		if object.Size > 0 && strings.Contains(object.Key, "/log/fleet/") {
			last = object.Key
		}
	}
	stored := s.run(ask("SELECT now()"))
	s.await(ask("SELECT (state->>'safe_until')::timestamptz > '"+stored+"' FROM forge.fleet_log") + " | grep t")
	require.NoError(t, s.bucket.Client.RemoveObject(t.Context(), s.bucket.Name, last, minio.RemoveObjectOptions{}))
	s.run(ask(`SET ROLE forgeyard_app; UPDATE forge.fleet_backup
		SET results = results || jsonb_build_object('suspicions', coalesce((results->>'suspicions')::int, 0) + 1)`))
	s.await(ask("SELECT state->'gaps'->0 ? 'until' AND state ? 'current' FROM forge.fleet_log") + " | grep t")
}
