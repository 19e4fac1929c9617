// This file tests the migrations of the module "jobs". They drop two foreign keys, so the tests check that deletions still leave no orphaned rows. They also
// check that the migrations can be applied while daemons run.

package migrations_test

import (
	"context"
	"os"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/migrations"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
	"github.com/forgeyard/forgeyard/testkit/postgres"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestRunsAndJobsCannotBeDeletedWhileOtherRowsReferToThem(t *testing.T) {
	app := session(t, filled(t).App)
	fenced := func(sql string) error {
		_, err := app.Exec(t.Context(), "SELECT coordination.fence(1::smallint, 1, 5); "+sql, pgx.QueryExecModeSimpleProtocol)
		return err
	}
	require.Equal(t, "23503", sqlstate(fenced("DELETE FROM forge.runs")))
	require.Equal(t, "23503", sqlstate(fenced("DELETE FROM forge.jobs")))
	require.NoError(t, fenced("DELETE FROM forge.dispatch; DELETE FROM forge.leases; DELETE FROM forge.jobs; DELETE FROM forge.runs"))
}

// undoJobsSQL reverts enough of the jobs module in a migrated database that the module can be applied again.
const undoJobsSQL = `
	DROP FUNCTION forge.refuse_orphans CASCADE;
	ALTER TABLE forge.jobs ADD FOREIGN KEY (run_id) REFERENCES forge.runs;
	ALTER TABLE forge.leases ADD FOREIGN KEY (job_id) REFERENCES forge.jobs;
	DELETE FROM coordination.schema_version_jobs WHERE version_id > 0`

// A transaction locks the table "jobs" and then needs the table "leases", which the migration has already locked. The migration must release its lock
// instead of deadlocking.
func TestJobsMigrationReleasesItsLockInsteadOfDeadlocking(t *testing.T) {
	db := pgtest.New(t)
	super := session(t, db.Super)
	_, err := super.Exec(t.Context(), undoJobsSQL)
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

// The vacuum is slowed down to last for minutes, which is longer than the migration waits for a lock.
func TestJobsMigrationCancelsAnAutovacuum(t *testing.T) {
	sample.Long(t)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	dir, err := os.MkdirTemp("", "fypg") // Do not use t.TempDir, which the PostgreSQL server's user cannot enter.
	require.NoError(t, err)
	srv, err := postgres.Start(ctx, postgres.Options{Dir: dir, Remove: true, Extra: []string{"autovacuum_naptime=1"}})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, srv.Stop(context.Background())) })
	const db = "forgeyard"
	require.NoError(t, srv.Bootstrap(ctx, db))
	cfg := migrations.Config{Owner: srv.DSN("forgeyard_owner", db), Direct: srv.DSN("forgeyard_app", db)}
	_, err = migrations.Up(ctx, cfg)
	require.NoError(t, err)
	super := session(t, srv.DSN(postgres.Superuser, db))
	_, err = super.Exec(ctx, undoJobsSQL+`;
		ALTER TABLE forge.runs SET (autovacuum_vacuum_cost_delay = 100, autovacuum_vacuum_cost_limit = 1);
		INSERT INTO forge.runs (id, name, request_digest) SELECT lpad(n::text, 26, '0'), 'run', sha256('x') FROM generate_series(1, 100000) n`)
	require.NoError(t, err)
	require.NoError(t, super.Close(ctx)) // Closing the session reports the inserts to autovacuum at once.
	require.NoError(t, srv.Await(ctx, db, `SELECT EXISTS (SELECT FROM pg_stat_progress_vacuum WHERE relid = 'forge.runs'::regclass)`))

	_, err = migrations.Up(ctx, cfg)
	require.NoError(t, err)
	log, err := os.ReadFile(srv.LogFile())
	require.NoError(t, err)
	require.Contains(t, string(log), "canceling autovacuum task")
}
