// These tests cover restrictions and changes that managed services, poolers and administrators impose on a database.

package store

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/postgres"
)

// Like Neon's proxy, the proxy in these tests drops all startup parameters except "user" and "database".
func TestSettingsSurviveAProxyThatDropsStartupParameters(t *testing.T) {
	db := newDatabase(t)
	direct := open(t, db)
	for name, swap := range map[string]bool{"session": false, "transaction": true} {
		cfg := Config{App: newPooler(t, db, swap), Cluster: direct.cfg.Cluster}
		if swap {
			cfg.Direct = db.Direct
		}
		s, err := Open(t.Context(), cfg)
		require.NoError(t, err)
		defer s.Close()
		var timeout, commit string
		require.NoError(t, s.QueryRow(t.Context(), "SELECT current_setting('statement_timeout'), current_setting('synchronous_commit')").Scan(&timeout, &commit), name)
		require.Equal(t, []string{"10s", "on"}, []string{timeout, commit}, name)
	}
}

func TestFenceCanBeRaisedWithoutAccessToWALFunctions(t *testing.T) {
	db := newDatabase(t)
	// Deny access to this WAL function, as Amazon Aurora does.
	_, err := session(t, db.Super).Exec(t.Context(), "REVOKE EXECUTE ON FUNCTION pg_current_wal_lsn() FROM PUBLIC")
	require.NoError(t, err)
	s := open(t, db)
	require.NoError(t, s.raise(t.Context(), at(3, "a")))
	require.Zero(t, one[int32](t, db, "SELECT timeline FROM coordination.fence"))
}

func TestStoreRefusesQueriesUntilTheOwnerRoleCanTerminateAppSessions(t *testing.T) {
	db := newDatabase(t)
	super, user := session(t, db.Super), "app_"+db.Name
	_, err := super.Exec(t.Context(), "CREATE ROLE "+user+" LOGIN IN ROLE forgeyard_app")
	require.NoError(t, err)
	s, err := Open(t.Context(), Config{App: postgres.DSN(db.Host, db.Port, user, db.Name), Cluster: open(t, db).cfg.Cluster})
	require.NoError(t, err)
	defer s.Close()
	grant := `GRANT "` + user + `" TO forgeyard_owner`
	_, err = s.Exec(t.Context(), "SELECT")
	require.ErrorIs(t, err, ErrOwnerPrivileges)
	require.ErrorContains(t, err, grant)

	_, err = super.Exec(t.Context(), grant)
	require.NoError(t, err)
	require.Eventually(t, func() bool { _, err := s.Exec(t.Context(), "SELECT"); return err == nil }, statementTimeout, minProbeGap)
}

func TestPreparedStatementsKeepWorkingAfterAColumnTypeChanges(t *testing.T) {
	db := newDatabase(t)
	super := session(t, db.Super)
	s, err := Open(t.Context(), Config{App: db.App, Cluster: open(t, db).cfg.Cluster, MaxConns: 1})
	require.NoError(t, err)
	defer s.Close()
	_, err = super.Exec(t.Context(), "CREATE TABLE forge.t AS SELECT 7::int2 AS n; GRANT SELECT ON forge.t TO forgeyard_app")
	require.NoError(t, err)
	for _, kind := range []string{"int2", "int4", "int8"} {
		_, err = super.Exec(t.Context(), "ALTER TABLE forge.t ALTER n TYPE "+kind)
		require.NoError(t, err)
		var seen []int
		scan := func(row pgx.Row) error {
			var n int
			err := row.Scan(&n)
			if err == nil {
				seen = append(seen, n)
			}
			return err
		}
		require.NoError(t, scan(s.QueryRow(t.Context(), "SELECT n FROM forge.t WHERE n > $1", 0)), kind)
		_, err = s.Exec(t.Context(), "SELECT n FROM forge.t WHERE n > $1", 1)
		require.NoError(t, err, kind)
		require.NoError(t, s.Batch(t.Context(), func(b *pgx.Batch) {
			b.Queue("SELECT 1").QueryRow(scan)
			b.Queue("SELECT n FROM forge.t").QueryRow(scan)
		}), kind)
		require.Equal(t, []int{7, 1, 7}, seen, "no callback runs twice")
	}
}
