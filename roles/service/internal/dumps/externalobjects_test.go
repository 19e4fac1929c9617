// This file tests what commonly breaks a dump, a restore or a rename on a managed server, where nobody is a superuser.

package dumps

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// restore loads the dump and switches to it. It returns the load's warnings.
func (m *managed) restore(rollout string) (warning string) {
	m.t.Helper()
	loaded, warning, err := ReadLoaded([]byte(m.must(m.db.Load(false))))
	require.NoError(m.t, err)
	require.Equal(m.t, "true", m.must(m.db.Switch(wire.RestoreStep{Rollout: rollout, Loaded: loaded})))
	return warning
}

func TestExternalRestoreKeepsWhatTheOwnerHasMade(t *testing.T) {
	sample.Long(t)
	m := newManaged(t)
	m.sql("shop", `SET client_min_messages = error; SET ROLE shop;
		SELECT lo_from_bytea(7000, 'invoice'); GRANT SELECT ON LARGE OBJECT 7000 TO reports;
		CREATE MATERIALIZED VIEW totals AS SELECT count(*) FROM sales.orders;
		CREATE PUBLICATION news FOR TABLE sales.orders;
		ALTER DEFAULT PRIVILEGES IN SCHEMA sales GRANT SELECT ON TABLES TO reports;
		ALTER ROLE shop SET statement_timeout = 1; ALTER ROLE shop SET default_transaction_read_only = on`)
	const objects = `SELECT lo_get(7000), (SELECT lomacl FROM pg_largeobject_metadata), (TABLE sales.totals),
		(SELECT tablename FROM pg_publication_tables), (SELECT defaclacl FROM pg_default_acl)`
	m.sql("shop", "ALTER MATERIALIZED VIEW totals SET SCHEMA sales")
	before := m.sql("shop", objects)
	m.must(m.db.Dump())
	require.Empty(t, m.restore("R"))
	require.Equal(t, before, m.sql("shop", objects))
}

func TestExternalRestoreGoesOnWithoutWhatOnlyAnAdministratorCanMake(t *testing.T) {
	sample.Long(t)
	m := newManaged(t)
	m.sql("shop", `SET client_min_messages = error; COMMENT ON SCHEMA public IS 'of the provider';
		CREATE FUNCTION audit() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
		CREATE EVENT TRIGGER audits ON ddl_command_end EXECUTE FUNCTION audit();
		COMMENT ON EVENT TRIGGER audits IS 'of the provider';
		CREATE PUBLICATION everything FOR ALL TABLES; COMMENT ON PUBLICATION everything IS 'of the provider';
		GRANT EXECUTE ON FUNCTION pg_catalog.pg_ls_dir(text) TO reports;
		ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO reports`)
	m.must(m.db.Dump())
	m.sql("shop", order+"('discarded')")
	warning := m.restore("R")
	require.Equal(t, "1tea", m.orders("shop"))
	for _, missing := range []string{"audits", "everything", "pg_ls_dir"} {
		require.Contains(t, warning, missing)
	}
}

func TestExternalDumpSaysHowTheRoleCanReadEveryRow(t *testing.T) {
	sample.Long(t)
	m := newManaged(t)
	for _, obstacle := range []string{
		`CREATE POLICY tenants ON sales.orders USING (false);
			ALTER TABLE sales.orders ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY`,
		"CREATE SCHEMA audit; CREATE TABLE audit.changes (id serial)",
	} {
		m.sql("shop", obstacle)
		out, code := m.exit(m.db.Dump())
		require.Equal(t, 1, code, out)
		_, statements, found := strings.Cut(out, "run in it: ")
		require.True(t, found, out)
		m.sql("shop", statements)
		m.must(m.db.Dump())
	}
	m.restore("R")
	require.Equal(t, "1tea", m.orders("shop"))
	require.Equal(t, "t", m.sql("shop", "SELECT relforcerowsecurity FROM pg_class WHERE relname = 'orders'"))

	m.sql("shop", "SET ROLE blog; SELECT lo_from_bytea(7000, 'picture')")
	m.refuses(m.db.Dump(), "large object 7000")
}

func TestExternalRestoreRefusesAPreparedTransactionBeforeItLoads(t *testing.T) {
	sample.Long(t)
	m := newManaged(t, "max_prepared_transactions=2")
	m.sql("shop", "BEGIN; "+order+"('undecided'); PREPARE TRANSACTION 'payment'")
	m.refuses(m.db.Check(false), "payment")
	m.sql("shop", "ROLLBACK PREPARED 'payment'")
	m.must(m.db.Check(false))
}

func TestExternalURLWithAnotherDriversOptionIsRefusedAtOnce(t *testing.T) {
	sample.Long(t)
	m := newManaged(t)
	m.open(m.url("shop") + "&target_session_attrs=master")
	m.refuses(m.db.Check(false), "master")
}

func TestCopyLoadsADumpWhoseLocaleItsImageLacks(t *testing.T) {
	sample.Long(t)
	m := newManaged(t)
	// Both servers run on this machine, so the test writes another system's locale into the dump.
	m.must(m.db.Dump())
	const options = "ENCODING 'UTF8' LC_COLLATE 'English_United States.1252' LC_CTYPE 'English_United States.1252'"
	require.NoError(t, os.WriteFile(filepath.Join(m.dir, "dumps/database.options"), []byte(options), 0o600))

	single := newServer(t, "of-copy").download(m.dir)
	require.Contains(t, single.run("", Load(single.rev, aDump)...), "== warning: the image lacks the database's locale")
	single.run("", Checks(single.rev.Service, aDump)[0]...)
	require.Equal(t, "tea\n7MB", single.sql("postgres", "SELECT item FROM orders; SHOW work_mem"))
}

func TestExternalRestoreTakesItsOwnDatabaseFromTheSnapshotOfAWholeServer(t *testing.T) {
	sample.Long(t)
	old := newServer(t, "of-old")
	old.sql("postgres", "CREATE DATABASE shop; CREATE TABLE unrelated ()")
	old.sql("shop", "CREATE SCHEMA sales; CREATE TABLE sales.orders (id serial, item text); "+order+"('earlier')")
	m := newManaged(t)
	m.download(old.dump(Dump(old.rev.Service)))
	loaded, warning, err := ReadLoaded([]byte(m.must(m.db.Load(false))))
	require.NoError(t, err)
	require.Contains(t, warning, "database shop")
	m.must(m.db.Switch(wire.RestoreStep{Rollout: "rollout", Loaded: loaded}))
	require.Equal(t, "1earlier", m.orders("shop"))
}
