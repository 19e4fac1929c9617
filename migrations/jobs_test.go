// The jobs module: what stands in for two foreign keys, and how it is applied beside running daemons.

package migrations_test

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/migrations"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
)

func TestDeletionLeavesNoOrphans(t *testing.T) {
	app := session(t, filled(t).App)
	fenced := func(sql string) error {
		_, err := app.Exec(t.Context(), "SELECT coordination.fence(1::smallint, 1, 5); "+sql, pgx.QueryExecModeSimpleProtocol)
		return err
	}
	require.Equal(t, "23503", sqlstate(fenced("DELETE FROM forge.runs")))
	require.Equal(t, "23503", sqlstate(fenced("DELETE FROM forge.jobs")))
	require.NoError(t, fenced("DELETE FROM forge.dispatch; DELETE FROM forge.leases; DELETE FROM forge.jobs; DELETE FROM forge.runs"))
}

// A transaction holds jobs and then wants leases, which the migration has taken first. The migration must give way.
func TestJobsMigrationGivesWay(t *testing.T) {
	db := pgtest.New(t)
	super := session(t, db.Super)
	_, err := super.Exec(t.Context(), `
		DROP FUNCTION forge.refuse_orphans CASCADE;
		ALTER TABLE forge.jobs ADD FOREIGN KEY (run_id) REFERENCES forge.runs;
		ALTER TABLE forge.leases ADD FOREIGN KEY (job_id) REFERENCES forge.jobs;
		DELETE FROM coordination.schema_version_jobs WHERE version_id > 0`)
	require.NoError(t, err)
	work, err := session(t, db.App).Begin(t.Context())
	require.NoError(t, err)
	_, err = work.Exec(t.Context(), "SELECT FROM forge.jobs")
	require.NoError(t, err)

	migrated := make(chan error, 1)
	go func() {
		_, err := migrations.Up(t.Context(), migrations.Config{Owner: db.Owner, Direct: db.Direct})
		migrated <- err
	}()
	require.Eventually(t, func() (waits bool) {
		return super.QueryRow(t.Context(), `SELECT true FROM pg_locks WHERE NOT granted AND relation = 'forge.jobs'::regclass
			AND database = (SELECT oid FROM pg_database WHERE datname = current_database())`).Scan(&waits) == nil
	}, time.Minute, time.Millisecond)
	_, err = work.Exec(t.Context(), "SELECT FROM forge.leases")
	require.NoError(t, err)
	require.NoError(t, work.Commit(t.Context()))
	require.NoError(t, <-migrated)
}
