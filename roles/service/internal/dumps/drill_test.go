// This file tests that the drill of a database elsewhere judges a restore as the real server would.

package dumps

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// newStandIn starts the server of a drill, on which every role may log in with its password.
func newStandIn(t *testing.T) *server {
	s := newServer(t, "of-drill")
	hba := "local all postgres trust\nlocal all all scram-sha-256\n"
	require.NoError(t, os.WriteFile(s.sql("postgres", "SHOW hba_file"), []byte(hba), 0o600))
	s.sql("postgres", "SELECT pg_reload_conf()")
	return s
}

// empty drops every database and role that initdb has not created.
func (s *server) empty() {
	s.sql("template1", `SELECT format('DROP DATABASE %I WITH (FORCE)', datname) FROM pg_database
			WHERE datname NOT IN ('postgres', 'template0', 'template1') \gexec
		SELECT format('DROP ROLE %I', rolname) FROM pg_roles WHERE oid >= 16384 \gexec`)
}

// drillOn loads the last dump into a stand-in, as its database drilled, and checks it. It leaves the rehearsal out.
func (m *managed) drillOn(s *server) (output string, passed bool) {
	roles := ReadRehearsed([]byte(m.must(m.db.command("load", "describe_roles", "false")))).Roles
	s.empty()
	s.download(m.dir)
	env := []string{"POSTGRES_DB=drilled"}
	output, err := s.try(string(roles), env, LoadAsStandIn(s.rev, aDump)...)
	if err != nil {
		return output, false
	}
	checked, err := s.try("", env, Checks(s.rev.Service, aDump)[0]...)
	require.NoError(m.t, err, checked)
	return output, true
}

// follow runs the statements that a refusal asks an administrator for.
func (m *managed) follow(refusal string) {
	m.t.Helper()
	_, advice, found := strings.Cut(refusal, "who must run")
	require.True(m.t, found, refusal)
	general, inTemplate, hasTemplate := strings.Cut(advice, " in the database shop_template: ")
	m.sql("postgres", strings.TrimSuffix(strings.TrimPrefix(general, ": "), "; and"))
	if hasTemplate {
		m.sql("shop_template", inTemplate)
	}
}

func TestDrillFailsWhereTheRestoreWould(t *testing.T) {
	sample.Long(t)
	m, standIn := newManaged(t), newStandIn(t)
	m.sql("shop", "CREATE TABLE figures (); ALTER TABLE figures OWNER TO reports; GRANT SELECT ON figures TO shop")
	m.must(m.db.Dump())
	out, passed := m.drillOn(standIn)
	require.False(t, passed, "reports would lose its table")
	require.Contains(t, out, "GRANT reports TO shop")
	m.refuses(m.db.Rehearse(), "GRANT reports TO shop")
	m.refuses(m.db.Load(false), "GRANT reports TO shop")

	m.follow(out)
	out, passed = m.drillOn(standIn)
	require.True(t, passed, out)
	require.Empty(t, out)
	require.Equal(t, "tea", standIn.sql("drilled", "SELECT item FROM orders"))
	require.Empty(t, m.restore("R"))
	require.Equal(t, "reports", m.sql("shop", "SELECT tableowner FROM pg_tables WHERE tablename = 'figures'"))
}

func TestRehearsalNamesAllThatAnAdministratorMustDoAtOnce(t *testing.T) {
	sample.Long(t)
	m := newManaged(t)
	m.sql("postgres", `CREATE ROLE provider; CREATE ROLE web LOGIN; ALTER DATABASE shop OWNER TO provider;
		GRANT CONNECT ON DATABASE shop TO shop; ALTER DATABASE template0 ALLOW_CONNECTIONS true`)
	m.sql("template0", "ALTER SCHEMA public OWNER TO provider")
	m.sql("shop", `ALTER SCHEMA public OWNER TO provider; CREATE EXTENSION cube; CREATE EXTENSION earthdistance;
		CREATE SCHEMA tools; CREATE EXTENSION pg_buffercache SCHEMA tools; GRANT USAGE ON SCHEMA tools TO shop;
		CREATE TABLE visits (); ALTER TABLE visits OWNER TO web; GRANT SELECT ON visits TO shop`)
	m.connect("reports")
	out, code := m.exit(m.db.Rehearse())
	require.Equal(t, 1, code, out)
	for _, needed := range []string{
		"ALTER DATABASE shop OWNER TO shop", "GRANT pg_signal_backend TO shop", "GRANT web TO shop",
		"earthdistance", "pg_buffercache", "GRANT ALL ON SCHEMA public TO shop",
	} {
		require.Contains(t, out, needed)
	}
	m.follow(out)
	m.must(m.db.Rehearse())
	require.Equal(t, "blog shop shop_template", m.databases(), "a rehearsal leaves no second database")
	m.must(m.db.Dump())
	out, passed := m.drillOn(newStandIn(t))
	require.True(t, passed, out)
	m.restore("R")
	require.Equal(t, "1tea", m.orders("shop"))
}

func TestRehearsalLeavesTheDatabaseOfARestoreAlone(t *testing.T) {
	sample.Long(t)
	m := newManaged(t)
	m.must(m.db.Dump())
	step := m.load("R", false)
	require.Empty(t, ReadRehearsed([]byte(m.must(m.db.Rehearse()))).Warnings)
	require.Equal(t, "true", m.must(m.db.Switch(step)))
}

// As at several providers, the administrator is named postgres, and is no superuser.
func TestDrillStandsInForARoleWithTheNameOfItsOwnSuperuser(t *testing.T) {
	sample.Long(t)
	m, standIn := newManaged(t), newStandIn(t)
	m.must(m.db.Dump())
	roles := ReadRehearsed([]byte(m.must(m.db.Rehearse()))).Roles
	renamed := strings.NewReplacer(`"postgres"`, `"provider"`, `"role": "shop"`, `"role": "postgres"`,
		`"roles": [`, `"roles": [{"name": "postgres", "super": false, "options": "LOGIN CREATEDB"}, `,
		`"members": [`, `"members": [{"role": "shop", "member": "postgres"}, `).Replace(
		strings.Replace(string(roles), `"members": []`, `"members": [{}]`, 1))
	standIn.download(m.dir).run(renamed, LoadAsStandIn(standIn.rev, aDump)...)
	standIn.run("", Checks(standIn.rev.Service, aDump)[0]...)
	require.Equal(t, "t|t", standIn.sql("postgres", "SELECT oid <> 10, rolsuper FROM pg_roles WHERE rolname = user"))
}

func TestWarningsThatDoNotFitAreCounted(t *testing.T) {
	output := strings.Repeat(strings.Repeat("x", 400)+"\n", 5) + "1 2\n"
	_, warning, err := ReadLoaded([]byte(output))
	require.NoError(t, err)
	require.Less(t, len(warning), 1000)
	require.Contains(t, warning, "(3)")
}

func TestRoomIsTheSizeOfTheDatabaseOnItsServer(t *testing.T) {
	sample.Long(t)
	m := newManaged(t)
	size := ReadSize(strings.Split(m.must(m.db.Dump()), "\n"))
	var real int64
	_, err := fmt.Sscan(m.sql("postgres", "SELECT pg_database_size('shop')"), &real)
	require.NoError(t, err)
	require.InEpsilon(t, real, model.RoomToLoad(model.Snapshot{Bytes: 5000, DatabaseBytes: size}), 0.1)
}

func TestDumpNamesItsServerUnlessThatRefuses(t *testing.T) {
	sample.Long(t)
	m := newManaged(t)
	origin, ok := ParseOrigin(ReadOrigin(strings.Split(m.must(m.db.Dump()), "\n")))
	require.True(t, ok)
	require.Equal(t, Origin{m.sql("postgres", "SELECT system_identifier FROM pg_control_system()"), "shop"}, origin)

	m.sql("shop", "REVOKE EXECUTE ON FUNCTION pg_catalog.pg_control_system() FROM PUBLIC")
	require.Empty(t, ReadOrigin(strings.Split(m.must(m.db.Dump()), "\n")))
}
