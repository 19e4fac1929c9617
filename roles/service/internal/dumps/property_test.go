// This file draws databases with several roles, and tests that whatever passes the drill also restores.

package dumps

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/forgeyard/forgeyard/testkit/postgres"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// drawnDatabase has the statements with which a superuser builds the database shop. The URL is that of the role shop.
// The roles web and reports log in, and staff does not.
type drawnDatabase struct {
	roles, objects []string
	// later has the grants that follow the drill.
	later []string
	// hasForeignPublic is true if the schema public has an owner of its own. Only the rehearsal judges that.
	hasForeignPublic bool
}

// objectKinds lists how an object NAME is created, how statements name it, and its privileges.
var objectKinds = []struct{ create, name, privileges string }{
	{"CREATE TABLE NAME (id serial PRIMARY KEY); INSERT INTO NAME DEFAULT VALUES",
		"TABLE NAME", "ALL,SELECT,UPDATE (id)"},
	{"CREATE VIEW NAME AS TABLE public.orders", "TABLE NAME", "SELECT"},
	{"CREATE MATERIALIZED VIEW NAME AS TABLE public.orders", "TABLE NAME", "SELECT"},
	{"CREATE SEQUENCE NAME", "SEQUENCE NAME", "USAGE,ALL"},
	{"CREATE FUNCTION NAME(int) RETURNS int LANGUAGE sql RETURN 1; REVOKE ALL ON FUNCTION NAME FROM PUBLIC",
		"FUNCTION NAME", "EXECUTE"},
	{"CREATE TYPE NAME AS ENUM ('a'); REVOKE ALL ON TYPE NAME FROM PUBLIC", "TYPE NAME", "USAGE"},
	{"CREATE STATISTICS NAME ON id, item FROM public.orders", "STATISTICS NAME", ""},
}

// secondWays lists what pg_restore cannot load.
var secondWays = []string{
	`CREATE FUNCTION fold(text) RETURNS text LANGUAGE sql IMMUTABLE AS 'SELECT lower($1)';
	CREATE FUNCTION slug(text) RETURNS text LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN fold($1); END';
	CREATE TABLE items (name text, slug text GENERATED ALWAYS AS (slug(name)) STORED); INSERT INTO items VALUES ('Tea')`,
	`CREATE TABLE lines (id int REFERENCES orders); SET session_replication_role = replica;
	INSERT INTO lines VALUES (7); RESET session_replication_role`,
}

func drawDatabase(t *rapid.T) (d drawnDatabase) {
	oneOf := func(what string, among ...string) string { return rapid.SampledFrom(among).Draw(t, what) }
	maybe := func(what string) bool { return rapid.Bool().Draw(t, what) }
	owner := func() string { return oneOf("owner", "web", "shop", "staff", "postgres", "reports") }
	grantee := func() string { return oneOf("grantee", "reports", "web", "staff", "PUBLIC") }
	add := func(format string, args ...any) { d.objects = append(d.objects, fmt.Sprintf(format, args...)) }

	d.roles = []string{
		"CREATE ROLE shop LOGIN CREATEDB PASSWORD 'p@ss' IN ROLE pg_read_all_data",
		"CREATE ROLE web LOGIN; CREATE ROLE staff",
		"CREATE ROLE reports LOGIN " + oneOf("inheritance", "INHERIT", "NOINHERIT"),
		"CREATE DATABASE shop OWNER " + oneOf("owner of the database", "shop", "web", "staff"),
	}
	for _, membership := range []string{"web TO shop", "staff TO shop", "staff TO web", "staff TO reports"} {
		if maybe(membership) {
			d.roles = append(d.roles, "GRANT "+membership)
		}
	}
	add("CREATE TABLE orders (id serial PRIMARY KEY, item text); INSERT INTO orders (item) VALUES ('tea')")
	add("ALTER TABLE orders OWNER TO %s; CREATE SCHEMA sales AUTHORIZATION %s", owner(), owner())
	if d.hasForeignPublic = maybe("public has another owner"); d.hasForeignPublic {
		add("ALTER SCHEMA public OWNER TO %s", owner())
	}
	for _, schema := range []string{"public", "sales"} {
		add("GRANT %s ON SCHEMA %s TO %s", oneOf("right on a schema", "USAGE", "ALL"), schema, grantee())
		if maybe("default privileges") {
			add("ALTER DEFAULT PRIVILEGES FOR ROLE %s IN SCHEMA %s GRANT SELECT ON TABLES TO %s",
				owner(), schema, grantee())
		}
	}
	for i := range rapid.IntRange(2, 7).Draw(t, "objects") {
		kind := rapid.SampledFrom(objectKinds).Draw(t, "kind")
		named := strings.NewReplacer("NAME", fmt.Sprint(oneOf("schema", "public", "sales"), ".object", i))
		object := named.Replace(kind.name)
		add("%s; ALTER %s OWNER TO %s", named.Replace(kind.create), object, owner())
		if kind.privileges == "" {
			continue
		}
		privilege := oneOf("privilege", strings.Split(kind.privileges, ",")...)
		grant := fmt.Sprintf("GRANT %s ON %s TO ", privilege, object)
		switch oneOf("grant", "plain", "passed on", "later") {
		case "plain":
			add("%s", grant+grantee())
		case "passed on":
			add("GRANT USAGE ON SCHEMA sales TO web")
			add("%sweb WITH GRANT OPTION; SET ROLE web; %[1]sreports; RESET ROLE", grant)
		default:
			d.later = append(d.later, grant+grantee())
		}
	}
	if maybe("a large object") {
		add("SELECT lo_from_bytea(7000, 'scan'); ALTER LARGE OBJECT 7000 OWNER TO %s", owner())
		add("GRANT SELECT ON LARGE OBJECT 7000 TO shop")
	}
	if maybe("the second way") {
		add("%s", oneOf("obstacle", secondWays...))
	}
	return d
}

// effectiveRights asks the server what each role may do, and so shares nothing with the scripts' own comparison.
const effectiveRights = `
WITH roles AS (SELECT oid AS role FROM pg_roles WHERE rolname IN ('shop', 'web', 'reports')
		OR rolname = 'staff' AND EXISTS (SELECT FROM pg_auth_members WHERE roleid = 'staff'::regrole)),
	options AS (SELECT unnest(ARRAY['', ' WITH GRANT OPTION']) AS o)
SELECT concat_ws(' ', role::regrole, what, name) FROM roles, options, LATERAL (
	SELECT p || o, oid::regclass::text FROM pg_class, unnest('{SELECT,INSERT,UPDATE,DELETE,TRUNCATE}'::text[]) p
		WHERE oid >= 16384 AND relkind IN ('r', 'v', 'm') AND has_table_privilege(role, oid, p || o)
	UNION SELECT 'UPDATE (id)' || o, oid::regclass::text FROM pg_class
		WHERE oid >= 16384 AND relkind = 'r' AND has_any_column_privilege(role, oid, 'UPDATE' || o)
	UNION SELECT 'USAGE' || o, oid::regclass::text FROM pg_class
		WHERE CASE WHEN relkind = 'S' THEN has_sequence_privilege(role, oid, 'USAGE' || o) END
	UNION SELECT 'EXECUTE' || o, proname FROM pg_proc WHERE oid >= 16384 AND has_function_privilege(role, oid, 'EXECUTE' || o)
	UNION SELECT 'USAGE' || o, typname FROM pg_type WHERE typtype = 'e' AND has_type_privilege(role, oid, 'USAGE' || o)
	UNION SELECT p || o, nspname FROM pg_namespace, unnest('{USAGE,CREATE}'::text[]) p
		WHERE nspname IN ('public', 'sales') AND has_schema_privilege(role, oid, p || o)
	UNION SELECT p, 'the database' FROM unnest('{CONNECT,CREATE,TEMP}'::text[]) p WHERE has_database_privilege(role, 'shop', p)
	UNION SELECT 'owns', (pg_identify_object(classid, objid, 0)).identity FROM pg_shdepend
		WHERE deptype = 'o' AND dbid = (SELECT oid FROM pg_database WHERE datname = 'shop')
			AND classid <> 'pg_default_acl'::regclass AND pg_has_role(role, refobjid, 'USAGE')
) rights (what, name)`

// useNewerPostgres makes the servers and the scripts of a test use conda-forge's PostgreSQL.
func useNewerPostgres(t *testing.T) {
	cache, err := os.UserCacheDir()
	require.NoError(t, err)
	installed := filepath.Join(cache, "forgeyard/conda/pg_restore")
	if _, err := os.Stat(installed); err != nil {
		sample.Unavailable(t, "conda-forge's PostgreSQL is missing; make programs installs it")
	}
	// A server does not run as root, and its own account may be unable to enter the cache.
	dir, err := os.MkdirTemp("", "newer")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
	require.NoError(t, os.Chmod(dir, 0o755))
	const copying = `for part in bin lib share; do cp -a "$0/$part" "$1"; done`
	out, err := exec.Command("sh", "-ec", copying, installed, dir).CombinedOutput()
	require.NoError(t, err, string(out))
	// These programs have the folder of their data compiled in. Further slashes keep that text at its length.
	require.LessOrEqual(t, len(dir), len(installed))
	padded := strings.Repeat("/", len(installed)-len(dir)) + dir
	for _, name := range []string{"bin/initdb", "bin/postgres"} {
		program, err := os.ReadFile(filepath.Join(dir, name))
		require.NoError(t, err)
		program = bytes.ReplaceAll(program, []byte(installed), []byte(padded))
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), program, 0o755))
	}
	t.Setenv(postgres.BinEnv, filepath.Join(dir, "bin"))
}

func TestWhateverPassesTheDrillRestoresAndNoRoleLosesARight(t *testing.T) {
	sample.Long(t)
	for _, version := range []string{"installed", "newer"} {
		t.Run(version, func(t *testing.T) {
			sample.Seeded(t, 3, 60)
			if version == "newer" {
				useNewerPostgres(t)
			}
			m, standIn := newManaged(t), newStandIn(t)
			t.Log(m.sql("postgres", "SHOW server_version"))
			rapid.Check(t, func(draw *rapid.T) { m.drillAndRestore(drawDatabase(draw), standIn) })
		})
	}
}

func (m *managed) drillAndRestore(d drawnDatabase, standIn *server) {
	t := m.t
	t.Log(strings.Join(slices.Concat(d.roles, d.objects, []string{"-- the drill"}, d.later), ";\n"))
	m.empty()
	m.sql("postgres", strings.Join(d.roles, ";\n"))
	m.sql("shop", strings.Join(d.objects, ";\n"))
	m.must(m.db.Dump())

	rehearsed, code := m.exit(m.db.Rehearse())
	drilled, passed := m.drillOn(standIn)
	if code != 0 || !passed {
		require.True(t, !passed || d.hasForeignPublic, "the stand-in has more rights than the server: %s", rehearsed)
		refusal := rehearsed
		if code == 0 {
			refusal = drilled
		}
		t.Log(refusal)
		m.follow(refusal)   // One round is enough, because a refusal names everything.
		m.must(m.db.Dump()) // install.sh takes a new backup when it is repeated.
		m.must(m.db.Rehearse())
		drilled, passed = m.drillOn(standIn)
		require.True(t, passed, drilled)
	}

	m.sql("shop", strings.Join(append(d.later, "DELETE FROM orders WHERE id = 1"), ";\n"))
	before := strings.Split(m.sql("shop", effectiveRights), "\n")
	t.Log(m.restore("R"))
	after := strings.Split(m.sql("shop", effectiveRights), "\n")
	require.Empty(t, slices.DeleteFunc(before, func(right string) bool { return slices.Contains(after, right) }))
	require.Equal(t, "tea", m.sql("shop", "SELECT item FROM orders"))
}
