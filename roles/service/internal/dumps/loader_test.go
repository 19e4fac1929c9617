// This file tests the loader as a role that is no superuser, beside other roles.

package dumps

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestLoaderKeepsEachOwnerThatItCan(t *testing.T) {
	sample.Long(t)
	m := newManaged(t)
	m.sql("shop", `CREATE ROLE web LOGIN ROLE shop; CREATE ROLE analyst; GRANT ALL ON SCHEMA public TO web;
		ALTER ROLE web IN DATABASE shop SET work_mem = '9MB'; GRANT USAGE ON SCHEMA sales TO web;
		GRANT SELECT ON sales.orders TO web WITH GRANT OPTION;
		CREATE TABLE sales.returns (id serial); ALTER TABLE sales.returns OWNER TO web;
		CREATE TABLE report (); ALTER TABLE report OWNER TO analyst; GRANT SELECT ON report TO shop;
		CREATE FUNCTION monitoring() RETURNS int LANGUAGE sql RETURN 1;
		CREATE STATISTICS sales.items ON id, item FROM sales.orders;
		SET ROLE web; CREATE TABLE "odd
name" (id int GENERATED ALWAYS AS IDENTITY); GRANT SELECT ON sales.orders TO analyst;
		CREATE MATERIALIZED VIEW totals AS SELECT count(*) FROM sales.orders;
		CREATE FUNCTION trap() RETURNS void LANGUAGE sql AS '
ALTER TABLE sales.orders OWNER TO web;
'`)
	const kept = `SELECT string_agg(concat_ws(' ', relname, relowner::regrole, relacl), ', ' ORDER BY relname),
			(SELECT nspacl FROM pg_namespace WHERE nspname = 'sales'), (TABLE totals)
		FROM pg_class WHERE oid >= 16384 AND relkind IN ('r', 'S', 'm') AND relname <> 'report'`
	m.must(m.db.Dump()) // A backup adds a setting to the database.
	before := m.sql("shop", kept+";"+properties)
	warning := m.restore("R")
	require.Equal(t, before, m.sql("shop", kept+";"+properties))
	for _, object := range []string{"public.report of analyst", "public.monitoring()", "sales.items"} {
		require.Contains(t, warning, object)
	}
}

func TestRestoreGrantsWhatARoleHasGotSinceTheSnapshot(t *testing.T) {
	sample.Long(t)
	m := newManaged(t)
	m.sql("shop", "SET ROLE shop; CREATE TABLE sales.returns (id serial)")
	m.must(m.db.Dump())
	m.sql("shop", `CREATE ROLE web LOGIN ROLE shop; CREATE ROLE unused; GRANT USAGE ON SCHEMA sales TO web, unused;
		ALTER TABLE sales.returns OWNER TO web; ALTER TABLE sales.orders ADD price int;
		GRANT INSERT, UPDATE (item, price) ON sales.orders TO reports; CREATE TABLE newer ();
		GRANT SELECT ON newer TO reports`)
	require.Contains(t, m.restore("R"), "GRANT INSERT, UPDATE (item) ON TABLE sales.orders TO reports")
	require.Equal(t, "web|t|t|f", m.sql("shop", `SELECT relowner::regrole, has_schema_privilege('web', 'sales', 'USAGE'),
		has_column_privilege('reports', 'sales.orders', 'item', 'UPDATE'), has_schema_privilege('unused', 'sales', 'USAGE')
		FROM pg_class WHERE relname = 'returns'`))
}

func TestRestoreElsewhereTakesTheSecondWay(t *testing.T) {
	sample.Long(t)
	m := newManaged(t)
	m.sql("shop", `SET ROLE shop; SET search_path = sales;
		CREATE FUNCTION fold(text) RETURNS text LANGUAGE sql IMMUTABLE AS 'SELECT lower($1)';
		CREATE FUNCTION slug(text) RETURNS text LANGUAGE sql IMMUTABLE AS 'SELECT fold($1)';
		CREATE TABLE items (name text, slug text GENERATED ALWAYS AS (slug(name)) STORED);
		INSERT INTO items VALUES ('Tea'); CREATE INDEX ON items (slug(name))`)
	m.must(m.db.Dump())
	require.Empty(t, m.restore("R"))
	require.Equal(t, "tea", m.sql("shop", "SET search_path = sales; SELECT slug FROM items"))
	require.Equal(t, "blog shop shop_before_r", m.databases())
}

func TestWarningCountsEveryLostObject(t *testing.T) {
	sample.Long(t)
	m := newManaged(t)
	m.sql("shop", `SET client_min_messages = error;
		SELECT format('CREATE PUBLICATION p%s FOR ALL TABLES', generate_series(1, 8)) \gexec
		SELECT format('CREATE FUNCTION f%s() RETURNS int LANGUAGE sql RETURN 1', generate_series(1, 12)) \gexec`)
	m.must(m.db.Dump())
	warning := m.restore("R")
	require.Contains(t, warning, "and 7 more")
	require.Contains(t, warning, "and 3 more")
}

func TestRestoreNeedsNoOtherDatabaseOnTheServer(t *testing.T) {
	sample.Long(t)
	m := newManaged(t)
	m.sql("postgres", "REVOKE CONNECT ON DATABASE postgres, template1 FROM PUBLIC")
	m.must(m.db.Dump())
	m.sql("shop", order+"('discarded')")
	m.restore("R")
	require.Equal(t, "1tea", m.orders("shop"))
}

func TestSecondDatabaseIsDroppedWhileAutovacuumWorksInIt(t *testing.T) {
	sample.Long(t)
	// A slow vacuum stands for a large table.
	m := newManaged(t, "autovacuum=on", "autovacuum_naptime=1", "autovacuum_vacuum_cost_delay=100",
		"autovacuum_vacuum_cost_limit=1")
	m.sql("shop", `SET ROLE shop; CREATE TABLE events WITH (autovacuum_enabled = off) AS
		SELECT n, repeat('x', 200) FROM generate_series(1, 10000) n`)
	m.must(m.db.Dump())
	step := m.load("R", false)
	m.sql(m.sql("postgres", "SELECT datname FROM pg_database WHERE datname ~ 'restoring'"),
		"ALTER TABLE events RESET (autovacuum_enabled)")
	require.Eventually(t, func() bool {
		return m.sql("postgres", `SELECT count(*) FROM pg_stat_activity
			WHERE datname ~ 'restoring' AND query ~ '^autovacuum:.*events'`) == "1"
	}, 2*time.Minute, 200*time.Millisecond)
	require.Equal(t, "false", m.must(m.db.Drop(step)))
	require.Equal(t, "blog shop", m.databases())
}

func TestSwitchSaysThatSessionsOnAReplicaStayWithTheOldData(t *testing.T) {
	sample.Long(t)
	m := newManaged(t, "wal_level=replica", "max_wal_senders=2")
	hba := "local replication postgres trust\nlocal all postgres trust\nlocal all all scram-sha-256\n"
	require.NoError(t, os.WriteFile(m.sql("postgres", "SHOW hba_file"), []byte(hba), 0o600))
	m.sql("postgres", "SELECT pg_reload_conf()")
	m.must(m.db.Dump())
	step := m.load("R", false)
	// A session of physical replication is all that the primary sees of a replica.
	replica, err := pgconn.Connect(t.Context(), fmt.Sprintf("host=%s port=%d user=postgres replication=true",
		m.pg.Host(), m.pg.Port()))
	require.NoError(t, err)
	defer replica.Close(t.Context())
	out := m.must(m.db.Switch(step))
	switched, warning, err := ReadSwitched([]byte(out))
	require.NoError(t, err, out)
	require.True(t, switched)
	require.Contains(t, warning, "replica")
}
