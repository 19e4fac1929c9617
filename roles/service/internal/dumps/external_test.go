// This file runs the scripts of a database elsewhere against a real server, as a role that is no superuser.

package dumps

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestURLBecomesVariables(t *testing.T) {
	for address, want := range map[string]string{
		"postgres://shop:p%40+s@db:6/a%20b?sslmode=require&pool=5\n": "shop|p@+s|db|6|a b|require",
		"postgresql://shop:a?b@one:5440,[::1]:5441,three/shop":       "shop|a?b|one,::1,three|5440,5441,|shop|",
		"postgres://db?user=shop&password=x&ssl=true":                "shop|x|db||shop|require",
		"postgres://shop:hunter/2@db/shop":                           "",
		"postgres://shop:hunter@2@db/shop":                           "",
		"postgres://shop:hunter%2@db/shop":                           "",
		"mysql://shop:hunter@db/shop":                                "",
		"postgres:///hunter":                                         "",
	} {
		db, err := Open(model.Service{}, model.External{URLSecret: "DATABASE_URL"}, address)
		if want == "" {
			require.ErrorContains(t, err, "DATABASE_URL", address)
			require.NotContains(t, err.Error(), "hunter")
			continue
		}
		require.NoError(t, err, address)
		var got []string
		for _, name := range []string{"USER", "PASSWORD", "HOST", "PORT", "DATABASE", "SSLMODE"} {
			got = append(got, db.Env()["PG"+name])
		}
		require.Equal(t, want, strings.Join(got, "|"))
	}
}

func TestLongNamesLeaveRoomForTheirSuffixes(t *testing.T) {
	long := strings.Repeat("é", 30)
	require.NotEqual(t, stem(long+"a"), stem(long+"b"))
	require.LessOrEqual(t, len(stem(long)+"_restoring_0123456789ab"), 63)
}

// managed is a server on which the role shop owns the database shop, beside another team's.
type managed struct {
	*server
	db Database
}

func newManaged(t *testing.T, settings ...string) *managed {
	m := &managed{server: newServer(t, "of-admin", settings...)}
	hba := "local all postgres trust\nlocal all all scram-sha-256\n"
	require.NoError(t, os.WriteFile(m.sql("postgres", "SHOW hba_file"), []byte(hba), 0o600))
	m.sql("postgres", `SELECT pg_reload_conf(); SET password_encryption = 'scram-sha-256';
		CREATE ROLE shop LOGIN CREATEDB PASSWORD 'p@ss'; CREATE DATABASE shop OWNER shop;
		CREATE ROLE reports LOGIN PASSWORD 'p@ss'; CREATE ROLE blog; CREATE DATABASE blog OWNER blog;
		REVOKE ALL ON DATABASE blog, shop FROM PUBLIC; GRANT CONNECT ON DATABASE shop TO reports;
		ALTER DATABASE shop SET work_mem = '7MB'; ALTER ROLE shop IN DATABASE shop SET search_path = sales, public`)
	m.sql("shop", `SET ROLE shop; CREATE SCHEMA sales; CREATE EXTENSION citext;
		CREATE TABLE sales.orders (id serial, item citext); INSERT INTO sales.orders (item) VALUES ('tea');
		GRANT USAGE ON SCHEMA sales TO reports; GRANT SELECT ON sales.orders TO reports`)
	m.open(m.url("shop"))
	return m
}

func (m *managed) url(role string) string {
	return fmt.Sprintf("postgres://%s:p%%40ss@/shop?host=%s&port=%d", role, url.QueryEscape(m.pg.Host()), m.pg.Port())
}

func (m *managed) open(address string) {
	var err error
	m.db, err = Open(m.rev.Service, model.External{}, address)
	require.NoError(m.t, err)
}

// exit runs a command of the database, and returns its output and its exit code.
func (m *managed) exit(argv []string, env ...string) (string, int) {
	for name, value := range m.db.Env() {
		env = append(env, name+"="+value)
	}
	out, err := m.try("", env, argv...)
	if exit, failed := errors.AsType[*exec.ExitError](err); failed {
		return out, exit.ExitCode()
	}
	require.NoError(m.t, err)
	return out, 0
}

func (m *managed) must(argv []string) string {
	m.t.Helper()
	out, code := m.exit(argv)
	require.Zero(m.t, code, out)
	return out
}

func (m *managed) refuses(argv []string, cause string) {
	m.t.Helper()
	out, code := m.exit(argv)
	require.Equal(m.t, 1, code, out)
	require.Contains(m.t, out, cause)
}

func (m *managed) load(rollout string, ifEmpty bool) wire.RestoreStep {
	m.t.Helper()
	loaded, warning, err := ReadLoaded([]byte(m.must(m.db.Load(ifEmpty))))
	require.NoError(m.t, err)
	require.Empty(m.t, warning)
	return wire.RestoreStep{Rollout: rollout, IfEmpty: ifEmpty, Loaded: loaded}
}

func (m *managed) connect(role string) *pgx.Conn {
	conn, err := pgx.Connect(m.t.Context(), m.url(role))
	require.NoError(m.t, err)
	m.t.Cleanup(func() { _ = conn.Close(context.Background()) })
	return conn
}

func (m *managed) databases() string {
	return m.sql("postgres", `SELECT string_agg(regexp_replace(datname, '_[0-9a-f]{12}$', ''), ' ' ORDER BY datname)
		FROM pg_database WHERE datname ~ '^(shop|blog)'`)
}

func (m *managed) orders(database string) string {
	return m.sql(database, "SELECT string_agg(id || item, ' ' ORDER BY id) FROM sales.orders")
}

const (
	order      = "INSERT INTO sales.orders (item) VALUES "
	properties = `SELECT datdba::regrole, (SELECT array_agg(a::text ORDER BY a::text) FROM unnest(datacl) a),
		(SELECT array_agg(setrole || s ORDER BY s) FROM pg_db_role_setting, unnest(setconfig) s WHERE setdatabase = d.oid),
		has_table_privilege('reports', 'sales.orders', 'SELECT') FROM pg_database d WHERE datname = 'shop'`
)

func TestExternalRestoreKeepsSettingsGrantsAndSequences(t *testing.T) {
	sample.Long(t)
	m := newManaged(t)
	require.NotContains(t, m.must(m.db.Dump()), model.LogWarning)
	require.NotContains(t, m.run("", "cat", "dumps/roles.sql"), "blog")
	m.sql("shop", "ALTER DATABASE shop SET lock_timeout = '9s'")
	before := m.sql("shop", properties)

	step := m.load("FIRST", false)
	visitor := m.connect("shop")
	_, err := visitor.Exec(t.Context(), order+"('discarded')")
	require.NoError(t, err, "the site serves during the load")
	require.Equal(t, "true", m.must(m.db.Switch(step)))
	require.Error(t, visitor.Ping(t.Context()))
	m.sql("shop", order+"('coffee')")
	require.Equal(t, "1tea 3coffee", m.orders("shop"))
	require.Equal(t, before, m.sql("shop", properties))
	require.Equal(t, "1tea 2discarded", m.orders("shop_before_first"))

	t.Log("repeated and late steps do nothing")
	visitor = m.connect("shop")
	require.Equal(t, "true", m.must(m.db.Switch(step)))
	require.Equal(t, "true", m.must(m.db.Drop(step)))
	require.NoError(t, visitor.Ping(t.Context()))
	dropped := m.load("SECOND", false)
	require.Equal(t, "false", m.must(m.db.Drop(dropped)))
	m.refuses(m.db.Switch(dropped), "gone")
	require.Equal(t, "1tea 3coffee", m.orders("shop"))
	require.Equal(t, "blog shop shop_before_first", m.databases())

	t.Log("a single server loads the dump of the discarded data as its own database")
	m.must(m.db.DumpAside("FIRST"))
	single := newServer(t, "of-copy").download(m.dir)
	single.run("", Load(single.rev, aDump)...)
	single.run("", Checks(single.rev.Service, aDump)[0]...)
	require.Equal(t, "2", single.sql("postgres", "SELECT count(*) FROM orders"))
}

func TestExternalRestoreOutlastsARenamedSequenceAndDropsWhatItHasSetAside(t *testing.T) {
	sample.Long(t)
	m := newManaged(t)
	m.must(m.db.Dump())
	m.sql("shop", "ALTER SEQUENCE sales.orders_id_seq RENAME TO purchases_id_seq")
	m.sql("shop", order+"('discarded')")
	require.Equal(t, "true", m.must(m.db.Switch(m.load("FIRST", false))))
	m.sql("shop", order+"('coffee')")
	require.Equal(t, "1tea 3coffee", m.orders("shop"))

	for range 2 {
		m.must(m.db.DropAside("FIRST"))
		require.Equal(t, "blog shop", m.databases())
	}
}

func TestExternalSwitchLeavesAReplacedDatabaseAlone(t *testing.T) {
	m := newManaged(t)
	m.must(m.db.Dump())
	step := m.load("LATE", false)
	m.sql("postgres", "ALTER DATABASE shop RENAME TO shop_old; CREATE DATABASE shop OWNER shop TEMPLATE shop_old")
	m.sql("shop", order+"('newer')")
	out, code := m.exit(m.db.Switch(step))
	require.Equal(t, "1tea 2newer", m.orders("shop"), out)
	require.Equal(t, 1, code, out)
}

func TestExternalRecoveryNeverReplacesTables(t *testing.T) {
	sample.Long(t)
	m := newManaged(t)
	m.must(m.db.Dump())
	before := m.sql("shop", properties)
	out, code := m.exit(m.db.Check(true))
	require.Equal(t, ExitSurvived, code, out)

	m.sql("postgres", "DROP DATABASE shop; CREATE DATABASE shop OWNER shop")
	step := m.load("RACED", true)
	m.sql("shop", "CREATE TABLE meanwhile ()")
	out, code = m.exit(m.db.Switch(step))
	require.Equal(t, ExitSurvived, code, out)

	for i, prepare := range []string{"DROP DATABASE shop", "DROP DATABASE shop; CREATE DATABASE shop OWNER shop"} {
		m.sql("postgres", prepare)
		require.Equal(t, "true", m.must(m.db.Switch(m.load(fmt.Sprint(i), true))))
		require.Equal(t, "1tea", m.orders("shop"))
		require.Equal(t, before, m.sql("shop", properties))
	}
}

func TestExternalRestoreSaysWhatAnAdministratorMustDo(t *testing.T) {
	sample.Long(t)
	m := newManaged(t, "wal_level=logical", "max_wal_senders=2")
	m.sql("shop", "CREATE SCHEMA tools; CREATE EXTENSION pg_buffercache SCHEMA tools")
	m.sql("shop", "GRANT USAGE ON SCHEMA tools TO shop")
	m.sql("postgres", "ALTER ROLE shop NOCREATEDB")
	require.Contains(t, m.must(m.db.Dump()), "ALTER ROLE shop CREATEDB")
	m.refuses(m.db.Check(false), "ALTER ROLE shop CREATEDB")
	m.sql("postgres", "ALTER ROLE shop CREATEDB")

	out, code := m.exit(m.db.Load(false))
	require.Equal(t, 1, code, out)
	_, statement, found := strings.Cut(out, "in the database shop_template: ")
	require.True(t, found, out)
	m.sql("shop_template", statement)
	loaded, warning, err := ReadLoaded([]byte(m.must(m.db.Load(false))))
	require.NoError(t, err)
	t.Log(warning)
	step := wire.RestoreStep{Rollout: "R", Loaded: loaded}
	require.Equal(t, "blog shop shop_restoring shop_template", m.databases())

	m.sql("shop", "SELECT pg_create_logical_replication_slot('warehouse', 'pgoutput')")
	m.refuses(m.db.Check(false), "warehouse")
	m.refuses(m.db.Switch(step), "warehouse")
	m.sql("shop", `SELECT pg_drop_replication_slot('warehouse'); SET client_min_messages = error;
		CREATE SUBSCRIPTION prices CONNECTION '' PUBLICATION p WITH (connect = false, slot_name = NONE)`)
	m.refuses(m.db.Switch(step), "prices")
	m.sql("shop", "DROP SUBSCRIPTION prices")

	m.connect("reports")
	m.refuses(m.db.Check(false), `GRANT pg_signal_backend TO "shop"`)
	m.refuses(m.db.Switch(step), "being accessed")
	m.sql("postgres", "GRANT pg_signal_backend TO shop")
	require.Equal(t, "true", m.must(m.db.Switch(step)))
	require.Equal(t, "1", m.sql("shop", "SELECT count(*) FROM pg_extension WHERE extname = 'pg_buffercache'"))
}

func TestExternalDumpNamesTheImageForANewerServer(t *testing.T) {
	sample.Long(t)
	m := newManaged(t)
	// The tests have one version of PostgreSQL, so this program stands for an older pg_dump.
	older := filepath.Join(m.dir, "pg_dump")
	const script = "#!/bin/sh\necho 'pg_dump (PostgreSQL) 12.4 (Debian 12.4-1)'"
	require.NoError(t, os.WriteFile(older, []byte(script), 0o755))
	major := m.sql("postgres", "SELECT current_setting('server_version_num')::int / 10000")
	dump := append([]string{"/bin/sh", "-c", `PATH=$PWD:$PATH exec "$@"`, "sh"}, m.db.Dump()...)
	m.refuses(dump, "postgres:"+major)

	// This program makes the server report version 18.
	const newer = "#!/bin/sh\nPATH=${PATH#*:}\nsed \"s/current_setting('server_version_num')/180000/\" | psql \"$@\""
	require.NoError(t, os.WriteFile(filepath.Join(m.dir, "psql"), []byte(newer), 0o755))
	m.refuses(dump, "postgres:18 and the volume data: /var/lib/postgresql in")
}

func TestExternalLoadMayBeRepeatedAfterTheServerWasLost(t *testing.T) {
	sample.Long(t)
	m := newManaged(t)
	m.sql("shop", `SET ROLE shop; CREATE FUNCTION slow() RETURNS bool LANGUAGE sql
		AS 'SELECT pg_sleep(CASE WHEN current_database() = ''shop'' THEN 0 ELSE 60 END) IS NOT NULL';
		ALTER TABLE sales.orders ADD CHECK (slow())`)
	m.must(m.db.Dump())
	codes := make(chan int, 1)
	go func() {
		_, code := m.exit(m.db.Load(false))
		codes <- code
	}()
	require.Eventually(t, func() bool {
		return m.sql("postgres", "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'") == "1"
	}, time.Minute, 50*time.Millisecond)
	require.NoError(t, m.pg.Kill())
	require.Equal(t, ExitInterrupted, <-codes)
	out, code := m.exit(m.db.Check(false))
	require.Equal(t, ExitInterrupted, code, out)
}

func TestStatementOfAKilledClientEndsOnceTheDatabaseWasBackedUp(t *testing.T) {
	sample.Long(t)
	m := newManaged(t)
	m.must(m.db.Dump())
	migration := m.connect("shop").PgConn()
	migration.Frontend().SendQuery(&pgproto3.Query{String: "UPDATE orders SET item = pg_sleep(600)::text"})
	require.NoError(t, migration.Frontend().Flush())
	awaitSleepers := func(count string) {
		const query = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
		isReached := func() bool { return m.sql("postgres", query) == count }
		require.Eventually(t, isReached, time.Minute, 50*time.Millisecond)
	}
	awaitSleepers("1")
	require.NoError(t, migration.Conn().Close())
	awaitSleepers("0")
	require.Equal(t, "tea", m.sql("shop", "SELECT item FROM sales.orders"))

	t.Log("an interval that somebody has chosen stays")
	m.sql("shop", "ALTER DATABASE shop SET client_connection_check_interval = 0")
	m.must(m.db.Dump())
	require.Equal(t, "0", m.sql("shop", "SHOW client_connection_check_interval"))
}
