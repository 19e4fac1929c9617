// This file runs the script of the recipe copy-database against a real PostgreSQL.

package recipe

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/pgtest"
	"github.com/forgeyard/forgeyard/testkit/postgres"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// These are the fake programs on the script's PATH. The fake forgeyard runs its command locally, and the others record their arguments and password.
const (
	fakeForgeyard = "#!/bin/sh\necho \"$*\" >>\"$RECORD.arguments\"; while [ \"$1\" != -- ]; do shift; done; shift; exec \"$@\"\n"
	recordingTool = "#!/bin/sh\necho \"$*\" >>\"$RECORD.arguments\"; printenv PGPASSWORD >>\"$RECORD.passwords\"; exec \"$TOOLS/${0##*/}\" \"$@\"\n"
)

// copyFixture has a source database with one row, and an empty target.
type copyFixture struct {
	t              *testing.T
	dir            string
	source, target *pgtest.Database
	flags          []string // name the source, because the tests' server has many databases
}

func newCopyFixture(t *testing.T) *copyFixture {
	f := &copyFixture{t: t, dir: t.TempDir(), source: pgtest.NewEmpty(t), target: pgtest.NewEmpty(t)}
	f.flags = []string{"--database", f.source.Name}
	write(t, f.dir, CopyDatabase{})
	for name, script := range map[string]string{"forgeyard": fakeForgeyard, "psql": recordingTool, "pg_dump": recordingTool, "pg_restore": recordingTool} {
		require.NoError(t, os.WriteFile(filepath.Join(f.dir, name), []byte(script), 0o755))
	}
	require.NoError(t, f.exec(f.source, "CREATE TABLE public.orders AS SELECT 7 AS id"))
	return f
}

func (f *copyFixture) exec(db *pgtest.Database, sql string) error {
	conn, err := pgx.Connect(f.t.Context(), db.Super)
	require.NoError(f.t, err)
	defer conn.Close(f.t.Context())
	_, err = conn.Exec(f.t.Context(), sql)
	return err
}

func (f *copyFixture) copied() bool {
	return f.exec(f.target, "SELECT 1 / count(*) FROM public.orders WHERE id = 7") == nil
}

func (f *copyFixture) url(password string) string {
	return fmt.Sprintf("postgres://%s:%s@/%s?host=%s&port=%d", postgres.Superuser, password, f.target.Name, f.target.Host, f.target.Port)
}

// postgresTools returns the folder with psql and pg_dump.
func postgresTools(t *testing.T) string {
	bin, err := postgres.Find()
	require.NoError(t, err)
	initdb, err := filepath.EvalSymlinks(bin.Initdb)
	require.NoError(t, err)
	return filepath.Dir(initdb)
}

func (f *copyFixture) run(input string, args ...string) (string, error) {
	cmd := exec.Command("bash", slices.Concat([]string{filepath.Join(f.dir, "copy-database.sh"), "db/production"}, f.flags, args)...)
	cmd.Stdin = strings.NewReader(input)
	cmd.Env = append(os.Environ(), "PATH="+f.dir+":"+os.Getenv("PATH"), "TOOLS="+postgresTools(f.t), "RECORD="+filepath.Join(f.dir, "record"),
		"PGHOST="+f.source.Host, fmt.Sprint("PGPORT=", f.source.Port), "POSTGRES_USER="+postgres.Superuser, "POSTGRES_DB="+f.source.Name)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (f *copyFixture) refuses(want, input string, args ...string) {
	f.t.Helper()
	out, err := f.run(input, args...)
	require.Error(f.t, err, out)
	assert.Contains(f.t, out, want)
	assert.False(f.t, f.copied())
}

func (f *copyFixture) copies(input string, args ...string) {
	f.t.Helper()
	out, err := f.run(input, args...)
	require.NoError(f.t, err, out)
	require.True(f.t, f.copied())
}

func TestDatabaseCopyKeepsThePasswordOutOfProcessArguments(t *testing.T) {
	sample.Long(t)
	f := newCopyFixture(t)
	f.refuses("standard input must be", "")
	f.refuses("write @ as %40", f.url("se@cret"))
	f.refuses("write % as %25", f.url("se%cret"))
	f.refuses("give the URL on standard input", "", f.url("secret"))

	f.copies(f.url(`s%40e:c\nr$et%25`) + "\r\n")
	assert.Contains(t, string(read(t, f.dir, "record.passwords")), `s@e:c\nr$et%`+"\n")
	assert.Contains(t, string(read(t, f.dir, "record.arguments")), "--single-transaction")
	assert.NotContains(t, string(read(t, f.dir, "record.arguments")), "r$et")
}

func TestFailedDatabaseCopyLeavesTheTargetUnchanged(t *testing.T) {
	sample.Long(t)
	f := newCopyFixture(t)
	require.NoError(t, f.exec(f.source, "CREATE TABLE public.taken ()"))
	require.NoError(t, f.exec(f.target, "CREATE TABLE public.taken ()"))
	f.refuses("already exists", f.url("secret"))
	f.refuses(`"missing" does not exist`, f.url("secret"), "--database", "missing")
}

func TestDatabaseCopyRefusesAnOlderTargetServer(t *testing.T) {
	sample.Long(t)
	f := newCopyFixture(t)
	// The tests have only one PostgreSQL server. Make the target database report version 14 by shadowing current_setting.
	require.NoError(t, f.exec(f.target, `CREATE FUNCTION public.current_setting(text) RETURNS text LANGUAGE sql RETURN '140000';
		ALTER DATABASE `+f.target.Name+` SET search_path = public, pg_catalog`))
	f.refuses("the target is the older PostgreSQL 14", f.url("secret"))
	f.copies(f.url("secret"), "--allow-older-server")
}

func TestDatabaseCopyRefusesATargetWithADifferentCollation(t *testing.T) {
	sample.Long(t)
	f := newCopyFixture(t)
	require.NoError(t, f.exec(f.source, "DROP DATABASE "+f.target.Name))
	require.NoError(t, f.exec(f.source, "CREATE DATABASE "+f.target.Name+" TEMPLATE template0 LOCALE 'C.UTF-8'"))
	f.refuses("TEMPLATE template0 ENCODING 'UTF8' LC_COLLATE 'C' LC_CTYPE 'C'", f.url("secret"))
	f.copies(f.url("secret"), "--allow-other-collation")
}

func TestDatabaseCopyPassesTheCACertificateIntoTheContainer(t *testing.T) {
	sample.Long(t)
	f := newCopyFixture(t)
	file := filepath.Join(t.TempDir(), "the db.crt")
	url := f.url("secret") + "&sslrootcert=" + strings.ReplaceAll(file, " ", "%20")
	f.refuses("must name a certificate on this machine", url)

	// The test's server has no TLS, so this fake psql prints the CA file that it would use.
	const showingTool = "#!/bin/sh\nfor arg; do case $arg in *sslrootcert=*) cat \"${arg##*sslrootcert=}\" >&2;; esac; done; exec \"$TOOLS/psql\" \"$@\"\n"
	require.NoError(t, os.WriteFile(filepath.Join(f.dir, "psql"), []byte(showingTool), 0o755))
	require.NoError(t, os.WriteFile(file, []byte("first line\nsecond line"), 0o644))
	out, err := f.run(url)
	require.NoError(t, err, out)
	assert.Contains(t, out, "first line\nsecond line\n")
	assert.True(t, f.copied())
}

func TestDatabaseCopyTakesCareOfOtherDatabasesAndRoles(t *testing.T) {
	sample.Long(t)
	f := newCopyFixture(t)
	reader := `"reader of ` + f.source.Name + `"`
	require.NoError(t, f.exec(f.source, "CREATE ROLE "+reader+"; GRANT SELECT ON public.orders TO "+reader+
		"; ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT ON TABLES TO "+reader))
	named := f.flags
	f.flags = nil
	f.refuses(f.target.Name, f.url("secret"))

	// The tests have only one PostgreSQL server, so hide its roles from the target.
	f.flags = named
	require.NoError(t, f.exec(f.target, `CREATE VIEW public.pg_roles AS SELECT 'other'::name AS rolname;
		ALTER DATABASE `+f.target.Name+` SET search_path = public, pg_catalog`))
	f.refuses("CREATE ROLE "+reader, f.url("secret"))
	f.copies(f.url("secret"), "--without-roles")
	readAll := "SET ROLE " + reader + "; SELECT FROM public.orders"
	require.ErrorContains(t, f.exec(f.target, readAll), "permission denied")

	require.NoError(t, f.exec(f.target, "DROP VIEW public.pg_roles; DROP TABLE public.orders"))
	f.copies(f.url("secret"))
	require.NoError(t, f.exec(f.target, "CREATE TABLE public.later (); "+readAll+", public.later"))
}
