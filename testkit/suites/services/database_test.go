//go:build e2e

// The files and commands of docs/database.md, with a real PostgreSQL in a container.

package services

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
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
)

// startPostgres reads the variables that the published image reads. Its lock is inherited by all of the server's
// processes, so the file overlap appears if two servers ever run at once.
const startPostgres = `#!/bin/sh -e
if [ "$(id -u)" = 0 ]; then
	chown postgres: "$PGDATA" /run/postgresql; chmod 700 "$PGDATA"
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

// postgresImage makes an image of Debian's PostgreSQL, and returns its archive.
func postgresImage(t *testing.T, rt *runtimes.Runtime) string {
	servers, _ := filepath.Glob("/usr/lib/postgresql/*/bin/postgres")
	require.NotEmpty(t, servers, "the test needs Debian's package postgresql")
	bin, script := filepath.Dir(servers[0]), filepath.Join(t.TempDir(), "start")
	require.NoError(t, os.WriteFile(script, []byte(startPostgres), 0o755))
	rt.ImportBase(t, fmt.Sprintf(`
		programs="$(cd %s; realpath postgres initdb psql pg_dump pg_restore ../lib/plpgsql.so ../lib/dict_snowball.so) /usr/bin/flock /usr/bin/setpriv"
		cp --parents -rL $programs $(ldd $programs | grep -o '/[^ ]* (' | cut -d' ' -f1 | sort -u) /usr/share/postgresql/[0-9]* /usr/share/zoneinfo/UTC .
		cp %s start; mkdir -p etc run/postgresql var/lib/postgresql/data; ln -s /run var/run
		printf 'root:x:0:0::/:/bin/sh\npostgres:x:999:999::/tmp:/bin/sh\n' >etc/passwd; printf 'root:x:0:\npostgres:x:999:\n' >etc/group`, bin, script))
	return rt.Build(t, "localhost/postgres", "ENV PATH="+bin+":/bin PGDATA=/var/lib/postgresql/data\nVOLUME /var/lib/postgresql/data\nSTOPSIGNAL SIGINT\n"+
		`ENTRYPOINT ["/start"]`+"\n"+`CMD ["postgres"]`)
}

// orderWriter inserts rows until it is stopped, and knows which of them were committed.
type orderWriter struct {
	committed []int64
	count     atomic.Int64
	stop      func()
}

func writeOrders(t *testing.T, url string) *orderWriter {
	ctx, cancel := context.WithCancel(t.Context())
	var writing sync.WaitGroup
	w := &orderWriter{stop: func() { cancel(); writing.Wait() }}
	t.Cleanup(w.stop)
	writing.Go(func() {
		for id := int64(0); ctx.Err() == nil; <-time.After(50 * time.Millisecond) {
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

func TestDatabaseOfTheGuide(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		files, lines := guide(t, "database.md")
		const database = "db/production"
		m := newSoloTeam(t, rt, fleet.Options{Secrets: true, KeeperFlags: []string{"--users"}}, "")
		image, address, h := postgresImage(t, rt), m.addresses[0], m.Hosts()[0]
		service := strings.Replace(files["service.yaml"], "postgres:17", "image", 1) + "health: {steady: 500ms}\n"
		m.write("service.yaml", service)
		m.write("database.yaml", strings.Replace(files["database.yaml"], "10.0.0.31:5432", address, 1)+"rollout: {watch: 0s}\n")
		m.write("password.txt", "only-for-the-shop")
		restore := lines[len(lines)-1]
		for _, line := range lines[:len(lines)-1] {
			m.sh(strings.Replace(line, "--file service.yaml", "--file service.yaml --file "+image, 1))
		}
		require.NotContains(t, m.run("env", "status", database), "VOLUME")
		_, err := pgx.Connect(t.Context(), "postgres://postgres@"+address+"/postgres")
		require.ErrorContains(t, err, "password authentication failed")

		url := "postgres://postgres:only-for-the-shop@" + address + "/postgres"
		writer := writeOrders(t, url)
		goesOn := func(after string) {
			before := writer.count.Load()
			m.await("rows are committed after "+after, func() bool { return writer.count.Load() > before+3 })
		}
		deploy := func(version, more string) (int, string) {
			m.run("release", "create", "db", version, "--file", image, "--file", m.write("service.yaml", service+more))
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
		m.run("env", "rollback", database, "--wait")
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
		m.sh(restore)
		require.NoError(t, conn.QueryRow(t.Context(), `SELECT count(*) FROM orders`).Scan(&kept))
		require.Zero(t, kept, "the dump was taken before the first row")
		require.NoError(t, conn.Close(t.Context()))
	}, runtimes.Podman, runtimes.Docker)
}
