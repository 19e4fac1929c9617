// This file carries settings and sequences from one real server to another.

package dumps

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestSequencesOnlyMoveForwardWithinTheirBounds(t *testing.T) {
	sample.Long(t)
	const odd = `"it's ""odd"" %s"`
	old := newServer(t, "secret")
	old.sql("postgres", `
		CREATE TABLE orders (id serial); INSERT INTO orders VALUES (DEFAULT);
		CREATE SEQUENCE falling INCREMENT -1; CREATE SEQUENCE rewound START 50; SELECT nextval('rewound');
		CREATE SEQUENCE widened AS smallint; CREATE SEQUENCE unused; CREATE SEQUENCE `+odd+`; CREATE DATABASE blog;`)
	old.sql("blog", "CREATE TABLE orders (id int GENERATED ALWAYS AS IDENTITY)")
	snapshot := old.dump(Dump(old.rev.Service))
	old.sql("postgres", `
		INSERT INTO orders SELECT FROM generate_series(2, 7); SELECT nextval('falling'), setval('rewound', 3);
		ALTER SEQUENCE widened AS bigint; SELECT setval('widened', 100000);
		CREATE SEQUENCE added; SELECT nextval('added'), nextval($$`+odd+`$$);`)
	old.sql("blog", "INSERT INTO orders SELECT FROM generate_series(1, 20)")

	restored := newServer(t, "secret")
	restored.restore(snapshot, FromSnapshot, "")
	warning := restored.run(old.run("", ListSequences()...), AdvanceSequences(restored.rev.Service)...)
	require.Regexp(t, `give out discarded numbers again: public.widened$`, warning)
	require.Equal(t, "8|-2|51|1|1|2", restored.sql("postgres", `SELECT nextval('orders_id_seq'), nextval('falling'),
		nextval('rewound'), nextval('widened'), nextval('unused'), nextval($$`+odd+`$$)`))
	require.Equal(t, "21", restored.sql("blog", "SELECT nextval('orders_id_seq')"))
}

func TestSequenceOfARenamedTableGivesNoNumberOutAgain(t *testing.T) {
	sample.Long(t)
	old := newServer(t, "secret")
	old.sql("postgres", `
		CREATE TABLE orders (id serial); CREATE TABLE visits (id serial); CREATE SEQUENCE unused;
		CREATE SEQUENCE falling INCREMENT -1; CREATE DATABASE blog;`)
	snapshot := old.dump(Dump(old.rev.Service))
	old.sql("postgres", `
		ALTER TABLE orders RENAME TO purchases; ALTER SEQUENCE orders_id_seq RENAME TO purchases_id_seq;
		CREATE SCHEMA moved; ALTER SEQUENCE falling SET SCHEMA moved; CREATE SEQUENCE invoices START 9000;
		SELECT setval('purchases_id_seq', 7), setval('visits_id_seq', 500), setval('moved.falling', -3),
			nextval('invoices');`)
	old.sql("blog", "CREATE SEQUENCE posts; SELECT setval('posts', 800)")

	restored := newServer(t, "secret")
	restored.restore(snapshot, FromSnapshot, "")
	require.Empty(t, restored.run(old.run("", ListSequences()...), AdvanceSequences(restored.rev.Service)...))
	require.Equal(t, "8|501|1|-4", restored.sql("postgres",
		"SELECT nextval('orders_id_seq'), nextval('visits_id_seq'), nextval('unused'), nextval('falling')"))
}

func TestSettingsOfAlterSystemSurviveARestore(t *testing.T) {
	sample.Long(t)
	const values = "SELECT string_agg(name || '=' || setting, ' ' ORDER BY name) FROM pg_file_settings " +
		"WHERE sourcefile LIKE '%auto.conf'"
	old := newServer(t, "secret")
	old.sql("postgres", "ALTER SYSTEM SET max_connections = 300")
	snapshot := old.dump(Dump(old.rev.Service))
	old.sql("postgres", `ALTER SYSTEM SET application_name = 'it''s \odd'`)
	settings := old.run("", ListSettings()...)

	restored := newServer(t, "secret")
	service := restored.rev.Service
	restored.restore(snapshot, FromSnapshot, "")
	require.Regexp(t, "were not set.*: max_connections$", restored.run("", ReloadSettings(service, false)...))
	require.Empty(t, restored.sql("postgres", values))

	file := restored.run("", WriteSettings(service, false, OnlyAlterSystem)...)
	require.Equal(t, "max_connections=300", restored.sql("postgres", values))
	require.Equal(t, []string{"max_connections"}, strings.Fields(restored.run("", ResetSettings(service, file)...)))
	require.Empty(t, restored.sql("postgres", values))

	require.Contains(t, restored.run(settings, ReloadSettings(service, true)...), "next restart: max_connections")
	require.Equal(t, old.sql("postgres", values), restored.sql("postgres", values))
}

func TestKeepersLimitOnSlotsIsNotCarriedOverARestore(t *testing.T) {
	sample.Long(t)
	s := newServer(t, "secret")
	s.sql("postgres", "ALTER SYSTEM SET max_slot_wal_keep_size = '1073741824B'")
	s.sql("postgres", "ALTER SYSTEM SET max_connections = 300")
	settings := s.run("", ListSettings()...)
	require.NotContains(t, settings, "max_slot_wal_keep_size")
	require.Contains(t, settings, "\nmax_connections")

	s.sql("postgres", "ALTER SYSTEM SET max_slot_wal_keep_size = '1GB'")
	require.Contains(t, s.run("", ListSettings()...), "max_slot_wal_keep_size")
}

func TestRestoredServerGetsStatistics(t *testing.T) {
	sample.Long(t)
	s := newServer(t, "secret", "autovacuum=off")
	s.sql("postgres", "CREATE DATABASE shop")
	s.sql("shop", "CREATE TABLE orders AS SELECT generate_series(1, 100) AS id")
	s.run("", Analyze(s.rev.Service)[0]...)
	require.Equal(t, "1", s.sql("shop", "SELECT count(*) FROM pg_stats WHERE tablename = 'orders'"))
}

func TestReplayedServerGetsThePresentConfigurationFiles(t *testing.T) {
	sample.Long(t)
	const rules = "SELECT count(*) FROM pg_hba_file_rules WHERE user_name = '{retired}'"
	old := newServer(t, "secret")
	old.sql("postgres", `COPY (SELECT 'host all retired all reject') TO PROGRAM 'cat >>pg_hba.conf'`)
	settings := old.run("", ListSettings()...)

	restored := newServer(t, "secret")
	service := restored.rev.Service
	require.Empty(t, restored.run(settings, WriteSettings(service, true, OnlyAlterSystem)...))
	ofOtherVersion := regexp.MustCompile(`(?m)^#\d+ `).ReplaceAllString(settings, "#9 ")
	require.Empty(t, restored.run(ofOtherVersion, WriteSettings(service, true, WithFiles)...))
	require.Equal(t, "0", restored.sql("postgres", rules))

	file := restored.run(settings, WriteSettings(service, true, WithFiles)...)
	require.Equal(t, "1", restored.sql("postgres", rules))
	require.Equal(t, "pg_hba.conf", restored.run("", ResetSettings(service, file)...))
	require.Equal(t, "0", restored.sql("postgres", rules))
}
