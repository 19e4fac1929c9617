// This file runs the scripts of backup: postgres against real servers.

package dumps

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/postgres"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// dumpOf010 is the dump command that the recipe of 0.10.0 wrote.
const dumpOf010 = `pg_dump -U "${POSTGRES_USER:=postgres}" -d "${POSTGRES_DB:-$POSTGRES_USER}" -Fc -Z0 -f dumps/db.dump`

var aDump = model.Snapshot{Dump: true, Version: "1"}

// server is a PostgreSQL that has started as the official image does. Its volume of dumps is dir/dumps.
type server struct {
	t      *testing.T
	pg     *postgres.Server
	dir    string
	secret string
	rev    model.Revision
}

func newServer(t *testing.T, secret string, settings ...string) *server {
	home, err := os.MkdirTemp("", "dumps")
	require.NoError(t, err)
	pg, err := postgres.Start(t.Context(), postgres.Options{Dir: home, Remove: true, Extra: settings})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, pg.Stop(context.Background())) })
	s := &server{t: t, pg: pg, dir: t.TempDir(), secret: secret}
	s.rev = model.Revision{Version: "1", Service: model.Service{Volumes: map[string]string{"dumps": "dumps"}, Backup: model.BackupSteps{Kind: model.BackupPostgres}}}
	require.NoError(t, os.Mkdir(filepath.Join(s.dir, "dumps"), 0o700))
	s.sql("postgres", "ALTER ROLE postgres PASSWORD '"+strings.ReplaceAll(secret, "'", "''")+"'")
	// The database "login" stands for the image's TCP port, which asks for a password.
	require.NoError(t, os.WriteFile(s.sql("postgres", "SHOW hba_file"), []byte("local login all scram-sha-256\nlocal all postgres trust\n"), 0o600))
	s.sql("postgres", "SELECT pg_reload_conf()")
	return s
}

func (s *server) try(input string, env []string, argv ...string) (string, error) {
	psql, err := s.pg.Tool(s.t.Context(), "psql")
	require.NoError(s.t, err)
	cmd := exec.CommandContext(s.t.Context(), argv[0], argv[1:]...)
	cmd.Dir, cmd.Stdin = s.dir, strings.NewReader(input)
	cmd.Env = append([]string{
		"PATH=" + filepath.Dir(psql.Path) + ":" + os.Getenv("PATH"), "PGHOST=" + s.pg.Host(), "PGPORT=" + strconv.Itoa(s.pg.Port()), "POSTGRES_PASSWORD=" + s.secret,
	}, env...)
	out, err := cmd.CombinedOutput()
	return string(bytes.TrimSpace(out)), err
}

func (s *server) run(input string, argv ...string) string {
	s.t.Helper()
	out, err := s.try(input, nil, argv...)
	require.NoError(s.t, err, out)
	return out
}

func (s *server) fails(argv []string) string {
	s.t.Helper()
	out, err := s.try("", nil, argv...)
	require.Error(s.t, err, out)
	return out
}

func (s *server) sql(database, statements string) string {
	s.t.Helper()
	return s.run(statements, "/bin/sh", "-c", `PGDATABASE=$0 exec psql -XAtq -U postgres -v ON_ERROR_STOP=1`, database)
}

// admits reports whether a role gets in with a password.
func (s *server) admits(role, password string) bool {
	s.t.Helper()
	s.sql("postgres", `SELECT 'CREATE DATABASE login' WHERE NOT EXISTS (SELECT FROM pg_database WHERE datname = 'login') \gexec`)
	_, err := s.try("", []string{"PGUSER=" + role, "PGPASSWORD=" + password}, "/bin/sh", "-c", "psql -Xw -d login -c SELECT")
	return err == nil
}

// dump runs a dump command, and returns a copy of the volume.
func (s *server) dump(argv []string) (snapshot string) {
	s.t.Helper()
	s.run("", argv...)
	snapshot = s.t.TempDir()
	s.run("", "cp", "-a", "dumps", snapshot)
	return snapshot
}

func (s *server) download(snapshot string) *server {
	s.run("", "cp", "-a", filepath.Join(snapshot, "dumps"), ".")
	return s
}

// restore does what a keeper does with a snapshot, and returns the warnings.
func (s *server) restore(snapshot string, from Source, list string) string {
	s.t.Helper()
	s.download(snapshot).run("", Load(s.rev, aDump)...)
	return s.run(list, SetPasswords(s.rev.Service, from, aDump)...)
}

// everything returns the server's roles and data, as pg_dumpall sees them.
func (s *server) everything() string {
	all := s.run("", "/bin/sh", "-c", "pg_dumpall -U postgres")
	return regexp.MustCompile(`(?m)^\\(un)?restrict .*| GRANTED BY [a-z]+`).ReplaceAllString(all, "")
}

const oddName = ` host=a "b" 'c' \d $e é`

func TestPostgresRestoresEveryDatabaseAndRole(t *testing.T) {
	sample.Long(t)
	old := newServer(t, `it's "the" \secret$`)
	old.sql("postgres", `
		CREATE ROLE shop LOGIN CREATEDB CONNECTION LIMIT 9 PASSWORD 'of-shop' VALID UNTIL '2099-01-02';
		CREATE ROLE readers; CREATE ROLE metabase LOGIN NOINHERIT PASSWORD 'of-metabase'; CREATE ROLE "odd ""'\ :role;" BYPASSRLS;
		GRANT readers TO metabase; GRANT readers TO shop WITH ADMIN OPTION; GRANT pg_monitor TO readers; COMMENT ON ROLE readers IS 'it''s
		for \dashboards';
		ALTER ROLE shop SET search_path = "$user", 'a, "b"', public; ALTER ROLE readers SET search_path = ''; ALTER ROLE metabase SET app.filter = 'a=b';
		GRANT SET ON PARAMETER log_statement TO shop;
		CREATE DATABASE shop OWNER shop TEMPLATE template0 ENCODING LATIN1 LOCALE 'C'; REVOKE CONNECT ON DATABASE shop FROM PUBLIC;
		ALTER ROLE metabase IN DATABASE shop SET work_mem = '8MB';
		CREATE DATABASE "`+strings.ReplaceAll(oddName, `"`, `""`)+`";
		CREATE TABLE notes AS SELECT 'first' AS note;`)
	old.sql("template1", `CREATE TABLE inherited ()`)
	old.sql(oddName, `CREATE TABLE "odd 'table" (id int PRIMARY KEY)`)
	old.sql("shop", `
		CREATE EXTENSION pgcrypto; SET ROLE shop; CREATE SCHEMA sales; GRANT USAGE ON SCHEMA sales TO readers;
		CREATE TABLE sales.orders (id serial PRIMARY KEY, sum bytea DEFAULT digest('a', 'md5')); INSERT INTO sales.orders SELECT generate_series(1, 100);
		GRANT SELECT ON sales.orders TO readers; ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO readers;
		ALTER TABLE sales.orders ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON sales.orders TO metabase USING (id < 5);
		CREATE MATERIALIZED VIEW totals AS SELECT count(*) FROM sales.orders; SELECT lo_from_bytea(0, 'large');
		RESET ROLE; ALTER DATABASE shop SET default_transaction_read_only = on; ALTER DATABASE shop SET idle_in_transaction_session_timeout = '1ms'`)
	old.sql("postgres", "CREATE DATABASE gone")
	old.dump(Dump(old.rev.Service))
	old.sql("postgres", "DROP DATABASE gone")
	snapshot := old.dump(Dump(old.rev.Service))

	restored := newServer(t, old.secret)
	restored.sql("postgres", "CREATE ROLE shop; CREATE DATABASE shop; CREATE SCHEMA of_the_image")
	require.Empty(t, restored.restore(snapshot, FromSnapshot, ""))
	check := Checks(restored.rev.Service, aDump)[0]
	require.Contains(t, restored.run("", check...), "shop has all its tables: 2")
	for _, s := range []*server{old, restored} { // pg_dumpall cannot work under this setting.
		require.Contains(t, s.sql("postgres", `SELECT setconfig FROM pg_db_role_setting`), "idle_in_transaction_session_timeout=1ms")
		s.sql("postgres", "ALTER DATABASE shop RESET idle_in_transaction_session_timeout")
	}
	require.Equal(t, old.everything(), restored.everything())

	restored.sql(oddName, `DROP TABLE "odd 'table"`)
	require.Contains(t, restored.fails(check), `lacks these tables: public."odd 'table"`)
	restored.sql("postgres", "DROP DATABASE shop")
	require.Contains(t, restored.fails(check), "shop is missing")
}

func TestPostgresRestoreKeepsThePasswordsThatWork(t *testing.T) {
	sample.Long(t)
	old := newServer(t, "first")
	old.sql("postgres", `
		CREATE ROLE rotated LOGIN PASSWORD 'old'; CREATE ROLE dropped LOGIN PASSWORD 'old'; CREATE ROLE locked LOGIN PASSWORD 'old';
		CREATE ROLE shop LOGIN PASSWORD 'old'; CREATE TABLE orders (); ALTER TABLE orders OWNER TO shop; CREATE TABLE notes ()`)
	snapshot := old.dump(Dump(old.rev.Service))
	old.sql("postgres", `
		ALTER ROLE postgres PASSWORD 'by-hand'; ALTER ROLE rotated PASSWORD 'new'; DROP ROLE dropped; ALTER ROLE locked NOLOGIN;
		DROP OWNED BY shop; DROP ROLE shop; CREATE ROLE newcomer LOGIN`)
	later := old.run("", ListPasswords(old.rev.Service)...)
	ofEmptyServer := newServer(t, "second").run("", ListPasswords(old.rev.Service)...)

	for name, c := range map[string]struct {
		secret       string
		from         Source
		list         string
		files        bool // the snapshot holds the server's files
		works, warns string
	}{
		"the newest dump":              {"first", FromSnapshot, "", false, "postgres:first rotated:old dropped:old locked:old shop:old", ""},
		"the secret has changed since": {"second", FromSnapshot, "", false, "postgres:second rotated:old dropped:old locked:old shop:old", ""},
		"the server runs":              {"first", FromServer, later, false, "postgres:by-hand rotated:new shop:old", "dropped shop newcomer"},
		"only the secret was changed":  {"second", FromServer, later, false, "postgres:by-hand rotated:new shop:old", "dropped"},
		"a later dump":                 {"first", FromSnapshot, later, false, "postgres:by-hand rotated:new shop:old", "dropped"},
		"an empty server runs":         {"second", FromServer, ofEmptyServer, false, "postgres:second rotated:old dropped:old locked:old shop:old", ""},
		"files":                        {"second", FromServer, later, true, "postgres:by-hand rotated:new shop:old", "dropped"},
		"a copy":                       {"second", FromSecret, "", false, "postgres:second", "rotated"},
		"a copy of files":              {"second", FromSecret, "", true, "postgres:second", "rotated"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newServer(t, c.secret)
			var warnings string
			if c.files {
				s.secret = "first"
				s.restore(snapshot, FromSnapshot, "")
				s.secret = c.secret
				warnings = s.run(c.list, SetPasswords(s.rev.Service, c.from, model.Snapshot{})...)
			} else {
				warnings = s.restore(snapshot, c.from, c.list)
			}
			var works []string
			for pair := range strings.FieldsSeq("postgres:first postgres:second postgres:by-hand rotated:old rotated:new dropped:old locked:old shop:old") {
				if role, password, _ := strings.Cut(pair, ":"); s.admits(role, password) {
					works = append(works, pair)
				}
			}
			require.Equal(t, c.works, strings.Join(works, " "))
			require.Equal(t, c.warns == "", warnings == "", warnings)
			for role := range strings.FieldsSeq(c.warns) {
				require.Regexp(t, `: .*\b`+role, warnings)
			}
			_, err := os.Stat(filepath.Join(s.dir, "dumps", PasswordsFile))
			require.Equal(t, c.from == FromSecret, err != nil, "a copy does not keep production's hashes")
		})
	}
}

func TestPostgresLoadsTheDumpsOfEarlierRecipes(t *testing.T) {
	sample.Long(t)
	old := newServer(t, "first")
	old.sql("postgres", "CREATE DATABASE outdated")
	old.dump(Dump(old.rev.Service)) // The service has used the word, and has gone back.
	old.sql("postgres", `CREATE ROLE metabase; CREATE ROLE a; CREATE ROLE b; CREATE TABLE orders AS SELECT generate_series(1, 100) id;
		GRANT SELECT ON orders TO metabase; CREATE POLICY two ON orders TO a, b USING (true)`)
	old.run("", "touch", "-d", "1 hour ago", "dumps/contents")
	snapshot := old.dump([]string{"/bin/sh", "-ec", dumpOf010})

	s := newServer(t, "second")
	require.Empty(t, s.restore(snapshot, FromSnapshot, ""))
	s.run("", Checks(s.rev.Service, aDump)[0]...)
	require.Equal(t, "100|t|3", s.sql("postgres", "SELECT count(*), has_table_privilege('metabase', 'orders', 'SELECT'), (SELECT count(*) FROM pg_database) FROM orders"))
	require.True(t, s.admits("postgres", "second"))
}

func TestPostgresRestoreLocksOutNoRoleThatWorks(t *testing.T) {
	sample.Long(t)
	old := newServer(t, "first")
	old.sql("postgres", `CREATE ROLE shop LOGIN PASSWORD 'old' VALID UNTIL '2001-01-01'; CREATE TABLE orders (); ALTER TABLE orders OWNER TO shop`)
	of010 := old.dump([]string{"/bin/sh", "-ec", dumpOf010})
	expired := old.dump(Dump(old.rev.Service))
	old.sql("postgres", `ALTER ROLE shop PASSWORD 'new' VALID UNTIL '2099-01-01'`)
	later := old.run("", ListPasswords(old.rev.Service)...)
	for _, snapshot := range []string{of010, expired} {
		s := newServer(t, "first")
		require.Empty(t, s.restore(snapshot, FromServer, later))
		require.True(t, s.admits("shop", "new"))
	}
	require.Contains(t, newServer(t, "first").restore(of010, FromSnapshot, ""), "cannot log in: shop")
}

func TestPostgresRefusesWhatItCannotLoad(t *testing.T) {
	sample.Long(t)
	old := newServer(t, "first")
	old.sql("postgres", "CREATE TABLE orders AS SELECT generate_series(1, 10000) id")
	snapshot := old.dump(Dump(old.rev.Service))
	s, ofVersion0 := newServer(t, "first"), model.Snapshot{Dump: true, Version: "0"}
	require.Contains(t, s.fails(Load(s.rev, ofVersion0)), "--version 0")

	own := filepath.Join(s.download(snapshot).dir, "dumps/own.sql.gz")
	require.NoError(t, os.WriteFile(own, []byte("newer rows"), 0o600))
	require.NoError(t, os.Chtimes(own, time.Time{}, time.Now().Add(time.Hour)))
	require.Contains(t, s.fails(Load(s.rev, ofVersion0)), "--version 0", "db.dump is outdated")

	require.NoError(t, os.Truncate(filepath.Join(s.dir, "dumps/db.dump"), 20_000))
	require.Contains(t, s.fails(Load(s.rev, aDump)), "end of file")
}

func TestPostgresDumpFailsIfOneDatabaseFails(t *testing.T) {
	sample.Long(t)
	s := newServer(t, "first")
	s.sql("postgres", "CREATE DATABASE shop; CREATE DATABASE closed ALLOW_CONNECTIONS false")
	require.Contains(t, s.run("", Dump(s.rev.Service)...), model.LogWarning+"the database closed")
	file := s.sql("shop", "CREATE TABLE orders AS SELECT 1 id; SELECT current_setting('data_directory') || '/' || pg_relation_filepath('orders')")
	require.NoError(t, os.Remove(file))
	require.Contains(t, s.fails(Dump(s.rev.Service)), "shop cannot be dumped")
	require.NoFileExists(t, filepath.Join(s.dir, "dumps/contents"))
}
