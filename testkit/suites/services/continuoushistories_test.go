//go:build e2e

// This file restores moments across undos, restores, rehearsals and new images, with real processes.

package services

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

var momentSeed = flag.Uint64("moment-seed", 1, "the seed of the tests that restore random moments")

const listOrders = "SELECT coalesce(string_agg(id::text, ' ' ORDER BY id), '') FROM orders"

// pastState is what production has shown at a moment.
type pastState struct{ at, orders string }

func TestRandomHistoriesRestoreEachMomentExactly(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		m, random := newLoggedTeam(t, rt), rand.New(rand.NewPCG(*momentSeed, 1))
		m.setStaging()
		m.setApplication()
		m.migrate("1", "SELECT")
		var past []pastState
		order := func() { past = append(past, pastState{m.order(len(past) + 1), m.orders()}) }
		draw := func() pastState { return past[random.IntN(len(past))] }
		steps := map[string]func(){
			"an undo": func() {
				before := m.orders()
				m.migrate(fmt.Sprint(len(past)+1), "DELETE FROM orders")
				order()
				m.run("env", "undo", migrating, "--yes")
				require.Equal(t, before, m.orders())
			},
			"a restore": func() {
				wanted := draw()
				m.run("env", "restore", production, "--at", wanted.at, "--yes", "--skip-backup")
				require.Equal(t, wanted.orders, m.orders())
			},
			"a rehearsal": m.rehearse,
			"a power cut": func() {
				keeper := m.Hosts()[0].Keeper
				require.NoError(t, keeper.Kill())
				require.NoError(t, keeper.Start())
				m.await("the server is back", func() bool {
					return m.shell("psql -c SELECT "+m.url("postgres:first", "postgres")).Run() == nil
				})
			},
		}
		names := []string{"an undo", "a restore", "a rehearsal", "a power cut"}
		for _, i := range random.Perm(len(names)) {
			order()
			t.Log(names[i])
			steps[names[i]]()
			if random.IntN(4) > 0 {
				t.Log("the server is lost")
				order()
				m.awaitSafety()
				m.loseDisk()
				m.run("env", "restore", production, "--yes", "--skip-backup")
				require.Equal(t, past[len(past)-1].orders, m.orders(), "none is missing, and no discarded one is back")
			}
			m.awaitLog()
		}
		order()
		m.order(1000)
		for _, i := range random.Perm(len(past))[:4] {
			said := m.run("env", "restore", "shop/staging", "--from", production, "--at", past[i].at, "--yes")
			require.NotContains(t, said, "POSTGRES_PASSWORD", "staging has a password of its own")
			shown := m.sh(`psql -Atc "` + listOrders + `" postgres://postgres:of-staging@127.0.0.1:5433/postgres`)
			require.Equal(t, past[i].orders, strings.TrimSpace(shown), past[i].at)
		}
	}, runtimes.Podman)
}

// rehearse restores the database in another fleet, which then writes a log of its own into the same bucket.
func (m *drillTeam) rehearse() {
	t := m.t.(*testing.T)
	t.Run("rehearsal", func(t *testing.T) {
		flags := []string{"--users", "--container-runtime", "podman"}
		other := &drillTeam{image: m.image, service: m.service, password: m.password}
		other.team = newTeam(t, fleet.Options{Nodes: 1, Hosts: 1, Secrets: true, KeeperFlags: flags}, "")
		other.write("production.yaml", strings.Replace(m.sh("cat production.yaml"), ":5432", ":5434", 1))
		other.write("backup.env", m.sh("cat backup.env"))
		other.sh(`forgeyard env set production.yaml
			{ cat backup.env; echo POSTGRES_PASSWORD=first; } | forgeyard secret import - --env ` + production)
		other.run("release", "create", "shop", "1", "--file", m.image,
			"--file", other.write("service.yaml", m.service+"backup: postgres\nhealth: {steady: 200ms}"))
		m.sql("postgres", "CREATE TABLE IF NOT EXISTS visits (); INSERT INTO visits DEFAULT VALUES")
		other.run("env", "restore", production, "--version", "1", "--yes")
		other.sh("psql -c 'DELETE FROM orders' postgres://postgres:first@127.0.0.1:5434/postgres")
		other.snapshot()
		other.awaitLog()
	})
}

// newestPostgres builds localhost/newest from conda-forge's PostgreSQL, with the paths of the official image of 18.
func newestPostgres(t *testing.T, rt *runtimes.Runtime) (archive string) {
	cache, err := os.UserCacheDir()
	require.NoError(t, err)
	dir, script := filepath.Join(cache, "forgeyard/conda/pg_restore"), filepath.Join(t.TempDir(), "start")
	if _, err := os.Stat(dir); err != nil {
		sample.Unavailable(t, "conda-forge's PostgreSQL is missing; make programs installs it")
	}
	start := strings.Replace(startPostgres, `exec "$@"`, `exec "$@" -c unix_socket_directories=/run/postgresql`, 1)
	require.NoError(t, os.WriteFile(script, []byte(start), 0o755))
	rt.ImportBase(t, fmt.Sprintf(`
		programs="$(cd %[1]s/bin; realpath postgres initdb psql pg_dump pg_restore ../lib/plpgsql.so \
			../lib/dict_snowball.so ../lib/citext.so) /usr/bin/flock /usr/bin/setpriv"
		libraries=$(ldd $programs | grep -o '/[^ ]* (' | cut -d' ' -f1 | xargs realpath -s | sort -u)
		cp --parents -L $programs $libraries .; cp --parents -a %[1]s/share .; chmod -R a+rX .
		cp %[2]s start; mkdir -p etc run/postgresql var/lib/postgresql; ln -s /run var/run
		printf 'root:x:0:0::/:/bin/sh\npostgres:x:999:999::/tmp:/bin/sh\n' >etc/passwd
		printf 'root:x:0:\npostgres:x:999:\n' >etc/group`, dir, script))
	return rt.Build(t, "localhost/newest", "ENV PATH="+dir+"/bin:/bin PGDATA=/var/lib/postgresql/18/docker "+
		"PGHOST=/run/postgresql\nSTOPSIGNAL SIGINT\nENTRYPOINT [\"/start\"]\nCMD [\"postgres\"]")
}

func TestMomentOfAnotherMajorVersionIsReplayedByItsOwnImage(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		m := newDrillTeam(t, rt, false)
		rt.PublishBase(t, "")
		newestPostgres(t, rt)
		release := func(version, image, service string) {
			name := runtimes.Registry + "/" + image + ":1"
			rt.Sh(t, fmt.Sprintf("$RUNTIME tag localhost/%s %s; $RUNTIME push -q %[2]s", image, name))
			service = strings.Replace(service, "image: image", "image: "+name, 1) + "backup: postgres"
			m.run("release", "create", "shop", version, "--file", m.write("service.yaml", service))
		}
		release("15", "postgres", m.service)
		release("18", "newest", strings.Replace(m.service, "/var/lib/postgresql/data", "/var/lib/postgresql", 1))
		m.rollout("deploy", "15", "--wait")
		m.sql("postgres", "CREATE TABLE orders (id bigint PRIMARY KEY)")
		m.snapshot("--init")
		at := m.order(1)
		m.order(2)

		t.Log(m.run("env", "restore", production, "--at", at, "--version", "18", "--yes"))
		require.Equal(t, "1", m.orders())
		require.Regexp(t, "^18", m.sql("postgres", "SHOW server_version"))
		m.awaitLog()
		require.Contains(t, m.run("env", "backup", production, "--drill"), "the WAL was replayed to its end")
	}, runtimes.Podman)
}

func TestMomentOfAnotherImageHasIndexesThatWork(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		m := newDrillTeam(t, rt, false)
		// Each image has the same locale, made from some definition. With that of C, it sorts by bytes as musl does.
		release := func(version, definition string) {
			dir := t.TempDir()
			rt.Sh(t, fmt.Sprintf(`cd %s; localedef --no-archive -i %s -f UTF-8 ./locale
				printf 'FROM localhost/postgres\nCOPY locale /usr/lib/locale/en_US.utf8\nENV LANG=en_US.utf8 V=%s' >Dockerfile
				$RUNTIME build --quiet --network none -t localhost/sorting .; $RUNTIME save -o image localhost/sorting`,
				dir, definition, version))
			service := m.write("service.yaml", m.service+"backup: postgres\nhealth: {steady: 200ms}")
			m.run("release", "create", "shop", version, "--file", dir+"/image", "--file", service)
		}
		release("bytes", "C")
		release("patched", "C")
		release("words", "en_US")
		m.rollout("deploy", "bytes", "--wait")
		m.sql("postgres", `CREATE TABLE orders (id bigint PRIMARY KEY); CREATE TABLE users (name text PRIMARY KEY);
			INSERT INTO users SELECT unnest(ARRAY[md5(n::text), upper(md5(n::text))]) FROM generate_series(1, 1000) n`)
		m.snapshot("--init")
		at := m.order(1)
		const systemSQL = "SELECT system_identifier FROM pg_control_system()"
		const foundSQL = `SET enable_seqscan = off;
			SELECT count((SELECT 1 FROM users WHERE name = u.name)) FROM users u`
		system := m.sql("postgres", systemSQL)

		t.Log("a new image gets a base of its own")
		m.rollout("deploy", "patched", "--wait")
		m.await("the new image has a base", func() bool {
			return m.shell(fmt.Sprintf("set -a; . ./backup.env; restic -r %s snapshots --no-lock "+
				"--tag forgeyard-base,version=patched | grep patched", m.repository)).Run() == nil
		})
		m.awaitLog()

		t.Log("an image that sorts alike takes the files")
		m.run("env", "restore", production, "--at", at, "--yes")
		require.Equal(t, system, m.sql("postgres", systemSQL))
		require.Equal(t, "2000", m.sql("postgres", foundSQL))
		m.awaitLog()

		t.Log("an image that sorts differently gets a dump")
		t.Log(m.run("env", "restore", production, "--at", at, "--version", "words", "--yes"))
		require.Equal(t, "t", m.sql("postgres", "SELECT 'a' < 'B'"))
		require.Equal(t, "2000", m.sql("postgres", foundSQL))
		require.Equal(t, "1", m.orders())
	}, runtimes.Podman)
}
