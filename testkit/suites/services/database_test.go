//go:build e2e

// This file runs the files and commands of docs/database.md, with a real PostgreSQL in a container.

package services

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

// startPostgres is a script that starts PostgreSQL, configured by the same variables as the official image. To detect two servers running
// at once, it takes a file lock that the server's processes inherit. If the lock is already held, it creates the file "overlap" and fails.
const startPostgres = `#!/bin/sh -e
if [ "$(id -u)" = 0 ]; then
	mkdir -p "$PGDATA"; chown postgres: "$PGDATA" /run/postgresql; chmod 700 "$PGDATA"
	exec 9>/dumps/lock; /usr/bin/flock -n 9 || { touch /dumps/overlap; exit 1; }
	exec /usr/bin/setpriv --reuid 999 --regid 999 --clear-groups "$0" "$@"
fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
	echo "$POSTGRES_PASSWORD" >/tmp/password
	initdb --no-sync --pwfile /tmp/password $POSTGRES_INITDB_ARGS
	echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
fi
exec "$@" -c listen_addresses='*' -c shared_buffers=16MB
`

// postgresImage makes an image of Debian's PostgreSQL, and returns its archive. It adds further programs to the base image.
func postgresImage(t testing.TB, rt *runtimes.Runtime, programs ...string) string {
	servers, _ := filepath.Glob("/usr/lib/postgresql/*/bin/postgres")
	require.NotEmpty(t, servers, "the test needs Debian's package postgresql")
	bin, script := filepath.Dir(servers[0]), filepath.Join(t.TempDir(), "start")
	require.NoError(t, os.WriteFile(script, []byte(startPostgres), 0o755))
	rt.ImportBase(t, fmt.Sprintf(`
		programs="$(cd %s; realpath postgres initdb psql pg_dump pg_restore ../lib/plpgsql.so ../lib/dict_snowball.so ../lib/citext.so) /usr/bin/flock /usr/bin/setpriv %s"
		cp --parents -rL $programs $(ldd $programs | grep -o '/[^ ]* (' | cut -d' ' -f1 | sort -u) /usr/share/zoneinfo/UTC .
		# PostGIS has hundreds of links to its script for upgrades, whose copies would take gigabytes.
		find /usr/share/postgresql/[0-9]* ! -type d ! -name 'postgis*--*--*' -exec cp --parents -L -t . {} +
		cp %s start; mkdir -p etc run/postgresql var/lib/postgresql; ln -s /run var/run
		printf 'root:x:0:0::/:/bin/sh\npostgres:x:999:999::/tmp:/bin/sh\n' >etc/passwd; printf 'root:x:0:\npostgres:x:999:\n' >etc/group`, bin, strings.Join(programs, " "), script))
	return rt.Build(t, "localhost/postgres", "ENV PATH="+bin+":/bin PGDATA=/var/lib/postgresql/data\nVOLUME /var/lib/postgresql/data\nSTOPSIGNAL SIGINT\n"+
		`ENTRYPOINT ["/start"]`+"\n"+`CMD ["postgres"]`)
}

// orderWriter inserts rows until it is stopped, and knows which of them were committed.
type orderWriter struct {
	committed []int64
	count     atomic.Int64
	stop      func()
}

// writeOrders starts an orderWriter, whose row numbers begin at the parameter first.
func writeOrders(t *testing.T, first int64, url string) *orderWriter {
	ctx, cancel := context.WithCancel(t.Context())
	var writing sync.WaitGroup
	w := &orderWriter{stop: func() { cancel(); writing.Wait() }}
	t.Cleanup(w.stop)
	writing.Go(func() {
		for id := first; ctx.Err() == nil; <-time.After(50 * time.Millisecond) {
			conn, err := pgx.Connect(ctx, url)
			for ; err == nil; <-time.After(20 * time.Millisecond) {
				id++
				if _, err = conn.Exec(ctx, `INSERT INTO orders VALUES ($1)`, id); err == nil {
					w.committed = append(w.committed, id)
					w.count.Add(1)
				}
			}
			if conn != nil {
				_ = conn.Close(context.Background())
			}
		}
	})
	return w
}

// database is the name of the environment that docs/database.md sets up.
const database = "db/production"

// guideDatabase is a fleet on which the manual steps of docs/database.md have been run, except for the last command.
type guideDatabase struct {
	*team
	image, service string // the image's archive, and the text of service.yaml
	restore        string // the guide's last command, which restores the database
}

func followDatabaseGuide(t *testing.T, rt *runtimes.Runtime) guideDatabase {
	files, lines := guide(t, "database.md")
	m := newTeam(t, fleet.Options{Nodes: 1, Hosts: 2, Secrets: true, KeeperFlags: []string{"--users", "--container-runtime", rt.Program()}}, "")
	image := postgresImage(t, rt)
	service := strings.Replace(files["service.yaml"], "postgres:17-trixie", "image", 1) + "health: {steady: 500ms}\n"
	m.write("service.yaml", service)
	_, port, _ := strings.Cut(m.addresses[0], ":")
	const hourly = `cron: "0 * * * *"`
	require.Contains(t, files["database.yaml"], hourly)
	local := strings.NewReplacer(":5432", ":"+port, exampleBucket, m.newBucket(), hourly, distantCron())
	m.write("database.yaml", local.Replace(files["database.yaml"])+"rollout: {watch: 0s}\n")
	m.write("password.txt", "only-for-the-shop")
	const recipeLines = 2 // Skip the guide's first commands, which use the recipe. TestStagingRecipesCopyProductionWithoutChangingIt covers those.
	for _, line := range lines[recipeLines : len(lines)-1] {
		m.sh(strings.Replace(line, "--file service.yaml", "--file service.yaml --file "+image, 1))
	}
	return guideDatabase{m, image, service, lines[len(lines)-1]}
}

func TestSuggestedRestoreCommandRecoversADroppedColumn(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		m := followDatabaseGuide(t, rt).team
		url := "postgres://postgres:only-for-the-shop@" + m.addresses[0] + "/postgres"
		m.sh("psql " + url + " -c 'ALTER TABLE orders ADD COLUMN paid boolean DEFAULT true'")
		m.run("host", "label", m.Hosts()[1].Name, "mail")
		m.run("env", "set", m.write("mail.yaml", "{name: mail/production, hosts: [mail], rollout: {backup_first: ["+database+"]}}"))
		m.write("service.yaml", "run: [sleep, 600]\nbefore: psql "+url+" -c 'ALTER TABLE orders DROP COLUMN paid' && false")
		writer := writeOrders(t, 0, url)
		m.await("rows are committed", func() bool { return writer.count.Load() > 3 })
		acknowledged := writer.count.Load()
		out := m.fails("forgeyard ship mail/production --commit none")
		writer.stop()
		query := fmt.Sprintf("psql %s -Atc 'SELECT count(paid) FROM orders WHERE id <= %d'", url, writer.committed[acknowledged-1])
		require.Contains(t, m.fails(query), `column "paid" does not exist`)

		m.sh(regexp.MustCompile(`forgeyard env restore .*`).FindString(out) + " --yes")
		require.Equal(t, fmt.Sprint(acknowledged), strings.TrimSpace(m.sh(query)))
	}, runtimes.Podman)
}

func TestDatabaseGuideWorksAsWritten(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		g := followDatabaseGuide(t, rt)
		m, image, service, restore := g.team, g.image, g.service, g.restore
		address, h := m.addresses[0], m.Hosts()[0]
		_, port, _ := strings.Cut(address, ":")
		require.NotContains(t, m.run("env", "status", database), "VOLUME")
		firstBackups := strings.Fields(m.run("env", "backup", database, "--list", "-o", "name"))
		_, err := pgx.Connect(t.Context(), "postgres://postgres@"+address+"/postgres")
		require.ErrorContains(t, err, "password authentication failed")

		url := "postgres://postgres:only-for-the-shop@" + address + "/postgres"
		writer := writeOrders(t, 0, url)
		goesOn := func(after string) {
			before := writer.count.Load()
			m.await("rows are committed after "+after, func() bool { return writer.count.Load() > before+3 })
		}
		deploy := func(version, more string) (int, string) {
			edited := regexp.MustCompile(`(?m)^args: \[[^]]*]`).ReplaceAllString(service, more)
			m.run("release", "create", "db", version, "--file", image, "--file", m.write("service.yaml", edited))
			return m.try("env", "deploy", database, version, "--wait")
		}
		goesOn("the start")
		idle, err := pgx.Connect(t.Context(), url)
		require.NoError(t, err)
		code, out := deploy("17.2", "args: postgres -c work_mem=8MB")
		require.Zero(t, code, out)
		require.Error(t, idle.Ping(t.Context()), "an idle connection did not hold the old server up")
		goesOn("a deployment")
		code, out = deploy("17.3", "args: postgres -c no_such_setting=1")
		require.Equal(t, 1, code, out)
		require.Contains(t, out, "unrecognized configuration parameter")
		goesOn("a failed deployment")
		m.run("env", "rollback", database, "--to", "17.1", "--wait")
		goesOn("a rollback")

		open, err := pgx.Connect(t.Context(), url)
		require.NoError(t, errors.Join(err, syscall.Kill(h.Keeper.PID(), syscall.SIGUSR2)))
		m.await("the keeper has replaced its binary", func() bool {
			log, _ := os.ReadFile(h.Keeper.LogFile())
			return strings.Contains(string(log), "took over from the last binary")
		})
		require.NoError(t, open.Ping(t.Context()), "the connection outlasts the keeper's upgrade")
		goesOn("the keeper's upgrade")
		require.NoError(t, errors.Join(h.Kill(), h.Keeper.Start(), h.Link.Start()))
		m.await("the server has recovered from the crash", func() bool {
			log, _ := os.ReadFile(filepath.Join(h.Dir(), "environments", database, "output.log"))
			return strings.Contains(string(log), "automatic recovery in progress")
		})
		goesOn("a reboot")
		writer.stop()

		conn, err := pgx.Connect(t.Context(), url)
		require.NoError(t, err)
		var kept int
		require.NoError(t, conn.QueryRow(t.Context(), `SELECT count(*) FROM orders WHERE id = ANY ($1)`, writer.committed).Scan(&kept))
		require.Equal(t, len(writer.committed), kept)
		require.NoFileExists(t, filepath.Join(h.Dir(), "environments", database, "volumes/dumps/overlap"))

		m.await("the host has reported again", func() bool { return strings.Contains(m.run("env", "status", database), "healthy") })
		require.NoError(t, conn.Close(t.Context()))
		if rt.Kind == runtimes.Podman {
			m.checkMoveToDocker(rt, port, writer.committed)
			url = strings.Replace(url, "127.0.0.11", "127.0.0.12", 1)
			restore += " " + firstBackups[0]
		}
		m.sh(restore)
		conn, err = pgx.Connect(t.Context(), url)
		require.NoError(t, err)
		require.NoError(t, conn.QueryRow(t.Context(), `SELECT count(*) FROM orders`).Scan(&kept))
		require.Zero(t, kept, "the dump was taken before the first row")
		require.NoError(t, conn.Close(t.Context()))
	}, runtimes.Podman, runtimes.Docker)
}

// checkMoveToDocker moves the database from a host with Podman to a host with Docker, while a client writes to it.
func (m *team) checkMoveToDocker(rt *runtimes.Runtime, port string, committed []int64) {
	t, to := m.t.(*testing.T), m.Hosts()[1]
	require.NoError(t, to.Keeper.Kill())
	rt.StartEngine(t)
	args := []string{"host", "keep", "--dir", to.Dir(), "--name", to.Name, "--bind", to.Address.String(), "--users", "--container-runtime", "docker"}
	keeper, err := fleet.StartProcess("keeper", scenario.Binary(t), args, nil, "/", to.Keeper.LogFile())
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, keeper.Stop(context.Background())) })
	require.Contains(t, m.run("host", "label", to.Name, "role=db"), "because the volumes of db/production are on its home")
	m.await("the host is present", func() bool { return !strings.Contains(m.run("host", "list"), "absent") })

	url := fmt.Sprintf("postgres://postgres:only-for-the-shop@127.0.0.11:%s,127.0.0.12:%[1]s/postgres", port)
	writer := writeOrders(t, 1_000_000, url)
	m.await("rows are committed", func() bool { return writer.count.Load() > 3 })
	t.Log(m.run("env", "move", "db/production", "--to", to.Name))
	moved := writer.count.Load()
	m.await("rows are committed on the new home", func() bool { return writer.count.Load() > moved+3 })
	writer.stop()
	conn, err := pgx.Connect(t.Context(), url)
	require.NoError(t, err)
	defer conn.Close(t.Context())
	var kept int
	committed = append(committed, writer.committed...)
	require.NoError(t, conn.QueryRow(t.Context(), `SELECT count(*) FROM orders WHERE id = ANY ($1)`, committed).Scan(&kept))
	require.Equal(t, len(committed), kept)
	require.Len(t, strings.Fields(rt.Sh(t, "docker ps --quiet")), 1)
	m.await("the status names the old volumes", func() bool { return strings.Contains(m.run("env", "status", "db/production"), "set aside") })
	t.Log(m.run("env", "status", "db/production"))
}
