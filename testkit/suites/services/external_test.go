//go:build e2e

// This file tests a database elsewhere. A real PostgreSQL stands for a managed one: it needs TLS, its certificate is
// from a private authority, our role is no superuser, and another team has a database beside ours.

package services

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
	"github.com/forgeyard/forgeyard/testkit/postgres"
)

const (
	managedPassword = "only-for-the-shop"
	managedURL      = "postgres://shop:" + managedPassword + "@" + model.LocalAddress + ":25060/shop?sslmode=verify-ca"
)

type externalTeam struct {
	recipeTeam
	options postgres.Options
	server  *postgres.Server
}

// newManagedTeam starts a fleet, and beside it a server that has only another team's database.
func newManagedTeam(t testing.TB, rt *runtimes.Runtime, hosts int) *externalTeam {
	putBinaryInPath(t)
	rt.Sh(t, "ip address add "+model.LocalAddress+"/32 dev lo")
	flags := []string{"--container-runtime", rt.Program(), "--private-address", model.LocalAddress}
	m := &externalTeam{}
	m.team = newTeam(t, fleet.Options{Nodes: 1, Hosts: hosts, Secrets: true, KeeperFlags: flags}, "")
	m.bucket = "s3:" + m.newBucket()
	dir, err := os.MkdirTemp("", "managed")
	require.NoError(t, err)
	t.Cleanup(func() {
		require.NoError(t, m.server.Stop(context.Background()))
		require.NoError(t, os.RemoveAll(dir))
	})
	m.options = postgres.Options{Dir: dir, Port: 25060, Extra: []string{"listen_addresses=" + model.LocalAddress}}
	m.startServer()
	m.sh(`data=` + m.admin("postgres", "SHOW data_directory") + `
		openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=provider -keyout $data/server.key -out ca.pem
		cp ca.pem $data/server.crt; chown --reference $data $data/server.*; chmod 600 $data/server.key
		printf '%s\n' 'local all all trust' 'hostssl all all all scram-sha-256' >$data/pg_hba.conf`)
	m.admin("postgres", `ALTER SYSTEM SET ssl = on; ALTER SYSTEM SET log_connections = on; SELECT pg_reload_conf();
		CREATE ROLE blog; CREATE DATABASE blog OWNER blog`)
	return m
}

// newExternalTeam writes the recipe's files, and does not install them.
func newExternalTeam(t *testing.T, rt *runtimes.Runtime, hosts int) *externalTeam {
	m := newManagedTeam(t, rt, hosts)
	m.admin("postgres",
		"CREATE ROLE shop LOGIN CREATEDB PASSWORD '"+managedPassword+"'; CREATE DATABASE shop OWNER shop")
	m.admin("shop", `CREATE EXTENSION pg_buffercache; CREATE PUBLICATION warehouse FOR ALL TABLES;
		SET ROLE shop; CREATE TABLE orders (id serial PRIMARY KEY, item text);
		INSERT INTO orders (item) VALUES ('tea')`)
	extension, _ := filepath.Glob("/usr/lib/postgresql/*/lib/pg_buffercache.so")
	m.sh("forgeyard recipe postgres db/production --app shop/production --external --authority ca.pem --backups " +
		m.bucket + "/db\ncp " + postgresImage(t, rt, extension[0]) + " postgres/image.tar\n" +
		`sed -i -E "s/^image: .*/image: image.tar/; s/cron: .*/` + distantCron() + `/;` +
		` s/drill: true/drill: false/" postgres/*.yaml`)
	return m
}

func (m *externalTeam) startServer() {
	var err error
	m.server, err = postgres.Start(m.t.Context(), m.options)
	require.NoError(m.t, err)
}

func (m *externalTeam) admin(database, statements string) string {
	m.t.Helper()
	m.write("statements", statements)
	return strings.TrimSpace(m.sh(fmt.Sprintf("psql -XAtq -v ON_ERROR_STOP=1 -f statements -U postgres -h %s -p %d %s",
		m.server.Host(), m.server.Port(), database)))
}

func (m *externalTeam) orders() string {
	return m.admin("shop", "SELECT string_agg(id || item, ' ' ORDER BY id) FROM orders")
}

func (m *externalTeam) secondDatabases() string {
	return m.admin("postgres", "SELECT count(*) FROM pg_database WHERE datname ~ 'restoring'")
}

func (m *externalTeam) ship(version, migration string) {
	m.write("service.yaml", "image: postgres/image.tar\nsecrets: [DATABASE_URL]\ndrain: 1s\nhealth: {steady: 100ms}\n"+
		"run: echo $FORGEYARD_VERSION >/tmp/index.html; exec httpd -f -p $PORT -h /tmp\n"+
		`before: psql $DATABASE_URL -c "`+migration+`"`)
	m.sh("forgeyard ship shop/production --settings production.yaml --commit none --version " + version)
}

// startPooler starts PgBouncer in transaction mode, and returns its URL.
func (m *externalTeam) startPooler() string {
	config := filepath.Join(m.options.Dir, "pgbouncer.ini")
	require.NoError(m.t, os.WriteFile(config, fmt.Appendf(nil, "[databases]\nshop = host=%s port=%d user=shop\n"+
		"[pgbouncer]\nlisten_addr = %s\nlisten_port = 6543\nauth_type = any\npool_mode = transaction\n"+
		"unix_socket_dir =\nignore_startup_parameters = options\n",
		m.server.Host(), m.server.Port(), model.LocalAddress), 0o644))
	pooler := exec.CommandContext(m.t.Context(), "/usr/sbin/pgbouncer", "-u", "postgres", config)
	require.NoError(m.t, pooler.Start())
	m.t.Cleanup(func() { _ = pooler.Wait() }) // It is killed.
	address := "postgres://shop@" + model.LocalAddress + ":6543/shop?sslmode=disable"
	m.await("the pooler listens", func() bool { return m.shell("psql -c SELECT "+address).Run() == nil })
	return address
}

func TestDatabaseElsewhereHasDrillsAnUndoAndAStagingCopy(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		m := newExternalTeam(t, rt, 1)
		m.write("production.yaml",
			"name: shop/production\nhosts: [env=production]\nlisten: 127.0.0.1:8080\nrollout: {watch: 0s}\n")
		m.sh("echo '" + strings.Replace(managedURL, "verify-ca", "require", 1) + "' | " +
			"forgeyard secret set DATABASE_URL --env shop/production")
		m.ship("1", "SELECT 1")
		_, doctor := m.try("cluster", "doctor")
		require.Contains(t, doctor, "FY-SVC-076")

		require.Contains(t, m.fails("echo "+m.startPooler()+" | postgres/install.sh backup.env"), "transaction")
		checksName := "echo '" + strings.Replace(managedURL, "verify-ca", "verify-full", 1) + "' | "
		require.Regexp(t, `does\s+not\s+match\s+host`, m.fails(checksName+"postgres/install.sh backup.env"))
		m.admin("postgres", "ALTER ROLE shop NOCREATEDB")
		said := m.fails("echo '" + managedURL + "' | postgres/install.sh backup.env")
		t.Log(said)
		require.Regexp(t, `ALTER\s+ROLE\s+shop\s+CREATEDB`, said)
		m.admin("postgres", "ALTER ROLE shop CREATEDB")
		require.Regexp(t, `CREATE\s+EXTENSION`, m.fails("postgres/install.sh backup.env"))
		m.admin("shop_template", "CREATE EXTENSION pg_buffercache")
		require.Contains(t, m.run("env", "backup", database, "--drill"), "the check has passed")
		_, doctor = m.try("cluster", "doctor")
		require.NotContains(t, doctor, "FY-SVC-076")
		require.Empty(t, m.status(database).Health.Problems)
		require.Contains(t, m.fails("sed '/^external:/,/END CERT/d' postgres/environment.yaml | forgeyard env set -"),
			"FY-SVC-075")

		t.Log("the fleet renews its mark, and no backup passes while the application has the URL of a copy")
		id := m.admin("postgres",
			"SELECT shobj_description(oid, 'pg_database') FROM pg_database WHERE datname = 'shop'")
		mark := fmt.Sprintf("%s/db/log/_alive/%s/%s.1", strings.TrimPrefix(m.bucket, "s3:"), database,
			strings.Fields(id)[2])
		require.NotEmpty(t, m.sh(". ./backup.env; curl -fsS --aws-sigv4 aws:amz:us-east-1:s3 "+
			"-H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' -u $AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY "+mark))
		m.admin("postgres", "CREATE DATABASE clone OWNER shop; COMMENT ON DATABASE clone IS '"+id+"'")
		storeURL := func(name string) {
			address := strings.NewReplacer("verify-ca", "require", "/shop?", "/"+name+"?").Replace(managedURL)
			m.sh("echo '" + address + "' | forgeyard secret set DATABASE_URL --env shop/production")
		}
		storeURL("clone")
		require.Regexp(t, `same\s+id`, m.fails("forgeyard env backup db/production"))
		storeURL("shop")

		t.Log("an undo that needs an administrator leaves the site serving")
		m.admin("shop_template", "DROP EXTENSION pg_buffercache")
		m.sh("sed -i 's|watch: 0s|&, backup_first: [db/production]|' production.yaml")
		m.ship("2", "UPDATE orders SET item = 'harmed'; INSERT INTO orders (item) VALUES ('discarded')")
		said = m.fails("forgeyard env undo shop/production --yes")
		t.Log(said)
		require.Regexp(t, `CREATE\s+EXTENSION`, said)
		require.Equal(t, "2\n", m.sh("curl -fs 127.0.0.1:8080"))
		require.Equal(t, "0", m.secondDatabases())
		m.admin("shop_template", "CREATE EXTENSION pg_buffercache")
		said = m.sh("forgeyard env undo shop/production --yes")
		t.Log(said)
		require.Regexp(t, `DROP\s+DATABASE\s+"shop_before_`, said)
		require.Contains(t, said, "warehouse", "the warning that an administrator's publication is missing")
		require.Equal(t, "1\n", m.sh("curl -fs 127.0.0.1:8080"))
		m.admin("shop", "INSERT INTO orders (item) VALUES ('coffee')")
		require.Equal(t, "1tea 3coffee", m.orders())
		require.Contains(t, m.run("env", "backup", database, "--list"), "discarded dump")

		t.Log("a staging copy gets a server of its own, a free port, and the harmless variables")
		m.sh(`forgeyard env var set shop/production RAILS_ENV=production PAYMENTS=https://live.example.org --yes
			echo '{name: other/production, hosts: [env=production], listen: "private:5433"}' | forgeyard env set -
			forgeyard recipe staging shop/staging --from production.yaml`)
		t.Log(m.sh("staging/refill.sh"))
		require.Equal(t, "private:5434", m.status("db/staging").Settings.Listen)
		require.Equal(t, "tea production", m.in("shop/staging",
			`echo $(psql $DATABASE_URL -Atqc 'DELETE FROM orders RETURNING item') $RAILS_ENV $PAYMENTS`))
		require.Equal(t, "1tea 3coffee", m.orders())

		t.Log("a recovery fills only an empty server")
		require.Contains(t, m.fails("forgeyard env restore db/production --if-empty --yes"), "tables")
		m.admin("postgres", "DROP DATABASE shop WITH (FORCE)")
		m.run("env", "restore", database, "--if-empty", "--yes")
		require.Equal(t, "1tea", m.orders())

		m.admin("shop", "CREATE EXTENSION pageinspect")
		m.run("env", "backup", database)
		require.Contains(t, m.fails("forgeyard env backup db/production --drill"), "pageinspect")
		require.NotContains(t, m.sh("cat "+m.server.LogFile()), "database=blog")
		for _, command := range []string{
			"forgeyard env logs db/production", "forgeyard env history db/production -o json",
			"forgeyard env status db/production -o json", "forgeyard env tasks db/production -o json",
			"set -a; . ./backup.env; restic --no-cache -r " + m.bucket + "/db snapshots --json",
		} {
			require.NotContains(t, m.sh(command), managedPassword, command)
		}
		const storedSQL = `SELECT NOT EXISTS (SELECT FROM forge.rollout_receipts r WHERE strpos(r::text, $1) > 0)
			AND NOT EXISTS (SELECT FROM forge.commands c WHERE strpos(c::text, $1) > 0)`
		require.True(t, m.holds(storedSQL, managedPassword))
	}, runtimes.Podman)
}

func TestDatabaseElsewhereOutlastsTheLossOfAnyHostAndOfItsServer(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		m := newExternalTeam(t, rt, 3)
		// A load waits for as long as the role has the setting, so that a fault can meet it.
		m.admin("shop", `DROP EXTENSION pg_buffercache; SET ROLE shop;
			CREATE FUNCTION gate() RETURNS bool LANGUAGE plpgsql AS $$ BEGIN
				WHILE EXISTS (SELECT FROM pg_db_role_setting WHERE setrole = 'shop'::regrole) LOOP
					PERFORM pg_sleep(0.1);
				END LOOP; RETURN true; END $$;
			ALTER TABLE orders ADD CHECK (gate())`)
		m.sh("echo '" + managedURL + "' | postgres/install.sh backup.env")
		setPower := func(h *fleet.Host, on bool) {
			if on {
				require.NoError(t, h.Keeper.Start())
				require.NoError(t, h.Link.Start())
			} else {
				require.NoError(t, h.Kill())
			}
			m.await("the fleet has noticed", func() bool {
				return strings.Contains(m.run("host", "list"), "absent") != on
			})
		}
		for _, h := range m.Hosts() {
			setPower(h, false)
			m.run("env", "backup", database)
			setPower(h, true)
		}

		const loads = "SELECT string_agg(datname, ' ') FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
		awaitLoadAfter := func(earlier string) (loading string) {
			m.await("a load waits", func() bool {
				loading = m.admin("postgres", loads)
				return loading != "" && !strings.Contains(loading, " ") && loading != earlier
			})
			return loading
		}
		begin := func() (r model.Rollout) {
			out := m.sh("forgeyard env restore db/production --yes --detach -o json 2>/dev/null")
			require.NoError(t, json.Unmarshal([]byte(out), &r))
			return r
		}
		awaitEnd := func(r model.Rollout, state model.State) {
			m.await("the restore ends", func() bool {
				return m.holds(`SELECT finished_at IS NOT NULL FROM forge.rollouts WHERE id = $1`, r.ID)
			})
			require.True(t, m.holds(`SELECT state = $2 FROM forge.rollouts WHERE id = $1`, r.ID, string(state)),
				m.run("env", "history", database))
			require.Equal(t, "0", m.secondDatabases())
		}
		m.admin("shop", "INSERT INTO orders (item) VALUES ('later'); ALTER ROLE shop SET work_mem = '5MB'")
		r := begin()
		loading := awaitLoadAfter("")
		require.NotContains(t, m.sh("ps -eww -o args"), managedPassword)
		m.run("env", "abort", database)
		awaitEnd(r, model.Reverted)
		require.Equal(t, "1tea 2later", m.orders())

		t.Log("the server and then the loading host are lost")
		r = begin()
		loading = awaitLoadAfter(loading)
		require.NoError(t, m.server.Stop(t.Context()))
		m.startServer()
		loading = awaitLoadAfter(loading)
		for _, h := range m.Hosts() {
			if m.holds(`SELECT host = $1 FROM forge.commands WHERE state = 'running' AND task = '@restore'`, h.Name) {
				setPower(h, false)
			}
		}
		awaitLoadAfter(loading)
		m.admin("postgres", "ALTER ROLE shop RESET ALL")
		awaitEnd(r, model.Live)
		require.Equal(t, "1tea", m.orders())
	}, runtimes.Podman)
}
