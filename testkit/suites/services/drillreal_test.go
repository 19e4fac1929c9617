//go:build e2e

// This file tests backup: postgres and its drills with a real PostgreSQL, restic and container runtime.

package services

import (
	"bytes"
	"cmp"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
	"github.com/forgeyard/forgeyard/testkit/miniotest"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// backupOf010 is what the recipe of 0.10.0 wrote into service.yaml.
const backupOf010 = `backup:
  dump: pg_dump -U "${POSTGRES_USER:=postgres}" -d "${POSTGRES_DB:-$POSTGRES_USER}" -Fc -Z0 -f /dumps/db.dump
  load: pg_restore -U "${POSTGRES_USER:=postgres}" -d "${POSTGRES_DB:-$POSTGRES_USER}" --single-transaction /dumps/db.dump
  volumes: [dumps]`

// drillTeam has one host, on which shop/production is the PostgreSQL of docs/database.md.
type drillTeam struct {
	backupTeam
	damaged        atomic.Bool // whether the bucket returns its packs with a wrong byte
	image, service string      // service lacks its backup
	password       string
	server         string // its address, if that is not 127.0.0.1
	bucket         miniotest.Bucket
}

func newDrillTeam(t testing.TB, rt *runtimes.Runtime, fsync bool, libraries ...string) *drillTeam {
	return newDrillTeamWith(t, rt, fleet.Options{Fsync: fsync}, libraries...)
}

func newDrillTeamWith(t testing.TB, rt *runtimes.Runtime, opts fleet.Options, libraries ...string) *drillTeam {
	m := &drillTeam{password: "first"}
	m.bucket = miniotest.New(t, func(r *http.Response) error {
		if !m.damaged.Load() || r.Request.Method != http.MethodGet || !strings.Contains(r.Request.URL.Path, "/data/") {
			return nil
		}
		defer r.Body.Close()
		pack, err := io.ReadAll(r.Body)
		if len(pack) > 20 {
			pack[20] ^= 1
		}
		r.Body = io.NopCloser(bytes.NewReader(pack))
		return err
	})
	opts.Nodes, opts.Hosts, opts.Secrets = 1, 1, true
	opts.KeeperFlags = append(opts.KeeperFlags, "--users", "--container-runtime", rt.Program())
	m.team = newTeam(t, opts, "")
	m.repository, m.folder = "s3:"+m.useBucket(m.bucket)+"/db", filepath.Join(m.Hosts()[0].Dir(), "environments",
		production)
	m.setBackup(m.repository, "")
	m.sh(`sed -i 's/last: 1}/last: 20}/' production.yaml
		printf '\nlisten: 127.0.0.1:5432\nenv: {POSTGRES_INITDB_ARGS: --auth-host=scram-sha-256}' >>production.yaml; forgeyard env set production.yaml
		{ cat backup.env; echo POSTGRES_PASSWORD=first; } | forgeyard secret import - --env ` + production)
	files, _ := guide(t, "database.md")
	m.service, _, _ = strings.Cut(regexp.MustCompile(`postgres:17\S*`).ReplaceAllString(files["service.yaml"], "image"), "backup:")
	m.image = postgresImage(t, rt, libraries...)
	return m
}

func (m *drillTeam) deployWith(version, backup string) {
	m.run("release", "create", "shop", version, "--file", m.image, "--file", m.write("service.yaml", m.service+backup+"\nhealth: {steady: 200ms}"))
	m.rollout("deploy", version, "--wait")
}

func (m *drillTeam) url(login, database string) string {
	return "postgres://" + login + "@" + cmp.Or(m.server, "127.0.0.1") + ":5432/" + database
}

func (m *drillTeam) sql(database, statements string) string {
	m.t.Helper()
	m.write("statements", statements)
	return strings.TrimSpace(m.sh("psql -XAtq -v ON_ERROR_STOP=1 -f statements " + m.url("postgres:"+m.password, database)))
}

func (m *drillTeam) snapshot(flags ...string) string {
	m.run(append([]string{"env", "backup", production}, flags...)...)
	var e model.Environment
	require.NoError(m.t, json.Unmarshal([]byte(m.run("env", "status", production, "-o", "json")), &e))
	return e.Data.Backup.Last.ID
}

// drillFails requires that a drill fails with a cause, leaves no file, and has the environment's one alarm open.
func (m *drillTeam) drillFails(cause string) {
	m.t.Helper()
	code, out := m.try("env", "backup", production, "--drill")
	m.t.Log(out)
	require.Equal(m.t, 1, code, out)
	require.Contains(m.t, out, "FY-SVC-056")
	var e model.Environment
	require.NoError(m.t, json.Unmarshal([]byte(m.run("env", "status", production, "-o", "json")), &e))
	require.Len(m.t, e.Health.Problems, 1)
	require.Equal(m.t, "FY-SVC-056", e.Health.Problems[0].Code)
	require.Regexp(m.t, cause, e.Health.Problems[0].Detail)
	require.NoDirExists(m.t, filepath.Join(m.folder, "drill-scratch"))
}

func TestPostgresRestoreBringsBackEverythingButOldPasswords(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		m := newDrillTeam(t, rt, false)
		m.deployWith("1", backupOf010)
		m.sql("postgres", `CREATE TABLE notes AS SELECT 'of 0.10.0' AS note; CREATE ROLE metabase LOGIN PASSWORD 'old'; GRANT SELECT ON notes TO metabase`)
		of010 := m.snapshot("--init")
		_, doctor := m.try("cluster", "doctor")
		require.Contains(t, doctor, "forgeyard recipe postgres shop/production --update")
		m.drillFails(`load: .*role "metabase" does not exist`)

		m.deployWith("2", "backup: postgres")
		m.sql("postgres", `UPDATE notes SET note = 'new'; CREATE ROLE shop LOGIN PASSWORD 'of-shop'; CREATE DATABASE shop OWNER shop`)
		m.sql("shop", `CREATE EXTENSION citext; SET ROLE shop; CREATE TABLE orders AS SELECT 'Tea'::citext AS item; GRANT SELECT ON orders TO metabase`)
		whole := m.snapshot()
		_, doctor = m.try("cluster", "doctor")
		require.NotContains(t, doctor, "FY-SVC-058")
		t.Log(m.run("env", "backup", production, "--drill"), m.run("env", "tasks", production, "--log", model.BackupDrillTask), m.run("env", "status", production))

		m.sql("postgres", `DROP DATABASE shop; ALTER ROLE metabase PASSWORD 'new'; CREATE ROLE newcomer LOGIN; ALTER ROLE postgres PASSWORD 'second'`)
		m.password = "second"
		requireRestored := func() {
			const query = ` -Atc "SELECT item, tableowner FROM orders, pg_tables WHERE item = 'tea' AND tablename = 'orders'"`
			require.Equal(t, "Tea|shop\n", m.sh("psql "+m.url("metabase:new", "shop")+query))
			require.Contains(t, m.fails("psql "+m.url("metabase:new", "shop")+" -c 'DELETE FROM orders'"), "permission denied")
			for _, replaced := range []string{"metabase:old", "postgres:first"} {
				require.Contains(t, m.fails("psql "+m.url(replaced, "shop")+query), "password authentication failed")
			}
			require.Equal(t, "new", m.sql("postgres", "TABLE notes"))
		}
		require.Contains(t, m.run("env", "restore", production, "--yes"), "newcomer")
		requireRestored()
		require.NotContains(t, m.run("env", "logs", production), "SCRAM-SHA-256$")

		t.Log("without a running server, the newest dump knows the passwords")
		m.snapshot()
		m.run("env", "stop", production, "--yes", "--wait")
		m.snapshot()
		m.run("env", "restore", production, whole, "--yes")
		requireRestored()

		t.Log("a copy of the stopped server's files accepts none of its passwords")
		m.run("env", "set", m.write("staging.yaml", "{name: shop/staging, hosts: [env=production], listen: '127.0.0.1:5433', rollout: {watch: 0s}}"))
		m.sh("printf of-staging | forgeyard secret set POSTGRES_PASSWORD --env shop/staging; forgeyard env restore shop/staging --from shop/production --yes")
		inCopy := func(login string) string {
			return "psql postgres://" + login + "@127.0.0.1:5433/shop -c 'TABLE orders'"
		}
		require.Contains(t, m.sh(inCopy("postgres:of-staging")), "Tea")
		require.NotContains(t, m.run("env", "exec", "shop/staging", "--", "ls", "/dumps"), "db.dump")
		for _, login := range []string{"postgres:second", "metabase:new", "shop:of-shop"} {
			require.Contains(t, m.fails(inCopy(login)), "password authentication failed")
		}

		m.run("env", "restore", production, of010, "--yes")
		require.Equal(t, "of 0.10.0\n", m.sh("psql -Atc 'TABLE notes' "+m.url("postgres:second", "postgres")))
	}, runtimes.Podman)
}

// isolationCheck fails unless its container has no network, a low priority, and not the live volumes.
const isolationCheck = `backup:
  kind: postgres
  check: |
    [ "$(ls /sys/class/net | grep -vx -e sit0 -e tunl0 -e ip6tnl0 -e bonding_masters)" = lo ]
    [ "$(wc -l </proc/net/route)" -le 1 ]
    [ "$(cat /proc/self/oom_score_adj) $(cut -d' ' -f19 /proc/self/stat)" = "1000 10" ]
    [ ! -e /var/lib/postgresql/data/live ]
    psql -U postgres -Atc "COPY (SELECT) TO PROGRAM 'test \$(wc -l </proc/net/route) -le 1 -a \$(cat /proc/self/oom_score_adj) = 1000'"
    [ "$(psql -U postgres -Atc 'DELETE FROM orders WHERE id < 0')" = "DELETE 1000" ] || { echo 'error: orders are missing'; exit 3; }
    [ ! -e /dumps/slow ] || { echo the check is waiting; sleep 600; }`

func TestDrillIsIsolatedAndCleansUpAfterAKill(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		m := newDrillTeam(t, rt, false)
		m.deployWith("1", isolationCheck)
		m.sql("postgres", "CREATE TABLE orders (id bigint)")
		m.snapshot("--init")
		m.drillFails("check: exit status 3: error: orders are missing")

		m.sql("postgres", "INSERT INTO orders SELECT generate_series(-1000, -1)")
		require.NoError(t, os.WriteFile(filepath.Join(m.folder, "volumes/data/live"), nil, 0o644))
		m.snapshot()
		writer := writeOrders(t, 0, m.url("postgres:first", "postgres"))
		m.run("env", "backup", production, "--drill")
		writer.stop()
		m.await("the metrics have the drill", func() bool {
			metrics, _ := get(http.DefaultClient, m.Nodes()[0].Endpoint()+"/metrics")
			return strings.Contains(metrics, `forgeyard_service_drill_duration_seconds{environment="shop/production"}`)
		})
		require.EqualValues(t, len(writer.committed), writer.committed[len(writer.committed)-1], "no insert has failed")

		t.Log("the keeper is killed during the check")
		slow, h := filepath.Join(m.folder, "volumes/dumps/slow"), m.Hosts()[0]
		require.NoError(t, os.WriteFile(slow, nil, 0o644))
		m.snapshot()
		require.NoError(t, os.Remove(slow))
		m.run("env", "backup", production, "--drill", "--detach")
		m.await("the check runs", func() bool { return strings.Contains(m.run("env", "logs", production), "the check is waiting") })
		require.NoError(t, h.Keeper.Kill())
		require.DirExists(t, filepath.Join(m.folder, "drill-scratch"))
		require.NoError(t, h.Keeper.Start())
		m.await("only the live server is left", func() bool {
			_, err := os.Stat(filepath.Join(m.folder, "drill-scratch"))
			return err != nil && strings.Contains(m.run("env", "status", production), "skipped") && len(rt.Containers(t)) == 1
		})
		m.await("the server is back", func() bool {
			code, _ := m.try("env", "exec", production, "--", "psql", "-U", "postgres", "-c", "SELECT")
			return code == 0
		})
		require.Equal(t, "1000", m.sql("postgres", "SELECT count(*) FROM orders WHERE id < 0"))
	}, runtimes.Podman, runtimes.Docker)
}

func TestDrillFindsATruncatedDumpAndADamagedPack(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		m := newDrillTeam(t, rt, false)
		m.deployWith("1", strings.Replace(backupOf010, "-f /dumps/db.dump", "-f /dumps/db.dump; truncate -s 9000 /dumps/db.dump", 1))
		m.sql("postgres", "CREATE TABLE orders AS SELECT generate_series(1, 10000) AS id")
		m.snapshot("--init")
		m.drillFails("load: .*end of file")
		m.damaged.Store(true)
		m.drillFails("verification failed")
	}, runtimes.Podman)
}

func TestDrillNamesAnIndexThatCannotBeLoadedAndPassesOnceItIsCorrected(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		m := newDrillTeam(t, rt, false)
		m.deployWith("1", "backup: postgres")
		m.sql("postgres", `CREATE FUNCTION tidy(text) RETURNS text LANGUAGE sql IMMUTABLE AS 'SELECT $1';
			CREATE TABLE users (name text); CREATE UNIQUE INDEX one_name ON users (tidy(name));
			INSERT INTO users VALUES ('a'), ('A');
			CREATE OR REPLACE FUNCTION tidy(text) RETURNS text LANGUAGE sql IMMUTABLE AS 'SELECT lower($1)'`)
		m.snapshot("--init")
		m.drillFails("one_name ON public.users")

		m.sql("postgres", "DELETE FROM users WHERE name = 'A'; REINDEX INDEX one_name")
		m.snapshot()
		require.Contains(t, m.run("env", "backup", production, "--drill"), "the dump was loaded")
		require.NotContains(t, m.run("env", "status", production), "one_name")
	}, runtimes.Podman)
}

func TestPostGISWithTheTigerGeocoderPassesADrill(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		libraries, _ := filepath.Glob("/usr/lib/postgresql/*/lib/postgis-3.so")
		if len(libraries) == 0 {
			sample.Unavailable(t, "PostGIS is missing; make programs installs it")
		}
		m := newDrillTeam(t, rt, false, libraries[0], filepath.Join(filepath.Dir(libraries[0]), "fuzzystrmatch.so"))
		m.deployWith("1", "backup: postgres")
		m.sql("postgres", `CREATE EXTENSION postgis_tiger_geocoder CASCADE; CREATE TABLE shops AS SELECT ST_Point(1, 2);
			CREATE FUNCTION most() RETURNS int LANGUAGE sql AS 'SELECT 9'`)
		m.snapshot("--init")
		require.Contains(t, m.run("env", "backup", production, "--drill"), "the dump was loaded")

		t.Log("a drill and a restore name a constraint that has become NOT VALID")
		m.sql("postgres", `CREATE TABLE orders (size int CONSTRAINT small CHECK (size < most()));
			INSERT INTO orders VALUES (5); CREATE OR REPLACE FUNCTION most() RETURNS int LANGUAGE sql AS 'SELECT 2'`)
		m.snapshot()
		require.Regexp(t, `constraint\s+small\s`, m.run("env", "backup", production, "--drill"))
		require.Regexp(t, `constraint\s+small\s`, m.run("env", "restore", production, "--yes"))
		require.Equal(t, "5|POINT(1 2)", m.sql("postgres", "SELECT size, ST_AsText(st_point) FROM orders, shops"))
	}, runtimes.Podman)
}
