//go:build e2e

// This file tests backups, drills and the undo of applications that keep SQLite in a volume.

package services

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
)

// busyWriter inserts rows into two databases, one for each kind of journal, and publishes the number of committed
// rows. Its connection to the one with a WAL does not wait for locks. The other one makes writers wait for readers.
const busyWriter = `import os, sqlite3, threading, time, traceback
def write(mode, patience):
    try:
        db = sqlite3.connect("storage/" + mode, isolation_level=None, timeout=patience)
        db.executescript("""PRAGMA journal_mode = %s; PRAGMA synchronous = OFF; PRAGMA wal_autocheckpoint = 20;
            CREATE TABLE orders (id INTEGER PRIMARY KEY, token, body); CREATE INDEX tokens ON orders (token)""" % mode)
        add = "INSERT INTO orders (token, body) VALUES (hex(randomblob(16)), randomblob(900))"
        db.executescript("BEGIN;" + (add + ";") * 10000 + "COMMIT")
        while True:
            with open(os.environ["FORGEYARD_DATA"] + "/" + mode, "a") as log:
                print(db.execute(add).lastrowid, file=log)
            time.sleep(0.004)
    except Exception:
        traceback.print_exc(file=open("storage/errors", "w"))
threading.Thread(target=write, args=("wal", 0)).start()
write("delete", 60)
`

// newSQLiteTeam returns a team with one host and a backup repository, but without a release.
func newSQLiteTeam(t testing.TB, opts fleet.Options) backupTeam {
	opts.Nodes, opts.Hosts, opts.Secrets = 1, 1, true
	m := backupTeam{team: newTeam(t, opts, "")}
	m.sh("chmod 711 . host-1") // Open up the parent folders, so that the service's user can reach its volume.
	m.folder = filepath.Join(m.Hosts()[0].Dir(), "environments", production)
	if os.Geteuid() == 0 {
		m.repository = "s3:" + m.newBucket() + "/shop"
	} else { // The user of rootless Podman cannot reach MinIO in root's cache.
		m.repository = newRESTRepository(t)
		m.write("backup.env", "RESTIC_PASSWORD=only-for-restic\nAWS_ACCESS_KEY_ID=none\nAWS_SECRET_ACCESS_KEY=none\n")
	}
	m.setBackup(m.repository, "")
	m.run("secret", "import", filepath.Join(m.dir, "backup.env"), "--env", production)
	return m
}

func TestSQLiteIsBackedUpSoundlyUnderABusyWriter(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, _ *runtimes.Runtime) {
		m := newSQLiteTeam(t, fleet.Options{KeeperFlags: []string{"--users"}})
		service := "run: [/usr/bin/python3, app.py]\nvolumes: {storage: storage}\nhealth: {steady: 0s}\ndrain: 1s"
		m.run("release", "create", "shop", "1",
			"--file", m.write("app.py", busyWriter), "--file", m.write("service.yaml", service))
		m.rollout("deploy", "1", "--wait")
		committed := func(mode string) int {
			log, _ := os.ReadFile(filepath.Join(m.folder, "data", mode))
			return 10000 + strings.Count(string(log), "\n")
		}
		m.await("both writers work", func() bool { return min(committed("wal"), committed("delete")) > 10000 })
		m.run("env", "backup", production, "--init")
		for range 30 {
			before := map[string]int{"wal": committed("wal"), "delete": committed("delete")}
			m.run("env", "backup", production)
			m.restic("restore latest --target copy")
			require.Equal(t, "delete\nwal\n", m.sh("ls copy/volumes/storage"))
			for mode, rows := range before {
				require.Greater(t, committed(mode), rows, "the writer was idle")
				found := strings.Fields(m.sh("sqlite3 copy/volumes/storage/" + mode +
					" 'PRAGMA integrity_check; SELECT count(*) FROM orders'"))
				require.Equal(t, "ok", found[0])
				copied, err := strconv.Atoi(found[1])
				require.NoError(t, err)
				require.GreaterOrEqual(t, copied, rows)
			}
			m.sh("rm -r copy")
		}
		require.NoFileExists(t, filepath.Join(m.folder, "volumes/storage/errors"))
		require.NoDirExists(t, filepath.Join(m.folder, "restic/sqlite/copies"))
	}, runtimes.Podman)
}

// oddDatabase has the characters that are special in a URI, and in restic's patterns.
const oddDatabase = `'/storage/private/a [b]? $c #%41 é.db'`

// sqliteService keeps one database open, so that its last row is only in the WAL.
// The other one is idle, and has no -shm.
const sqliteService = `image: image
volumes: {storage: /storage}
drain: 1s
health: {steady: 0s, command: [test, -e, /tmp/ready]}
run: |
  umask 077; mkdir -p /storage/private
  sqlite3 /storage/idle 'PRAGMA journal_mode = WAL; CREATE TABLE IF NOT EXISTS notes AS SELECT 1 AS id'
  { echo 'PRAGMA journal_mode = WAL; CREATE TABLE IF NOT EXISTS orders AS SELECT 1 AS id;'
    echo '.shell touch /tmp/ready'; sleep 3600; } | sqlite3 ` + oddDatabase + "\n"

// sqliteImage has sqlite3 as a user other than root. A real application's would have only the library.
func sqliteImage(t testing.TB, rt *runtimes.Runtime) string {
	rt.ImportBase(t, `cp /usr/bin/sqlite3 bin
		cp --parents -L $(ldd bin/sqlite3 | grep -o '/[^ ]* (' | cut -d' ' -f1) .`)
	return rt.Build(t, "localhost/shop", "USER 1000:1000")
}

func TestSQLiteInAContainerIsBackedUpDrilledAndUndone(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		flags := []string{"--container-runtime", rt.Program()}
		if rt.Kind != runtimes.RootlessPodman {
			flags = append(flags, "--users")
		}
		m, image := newSQLiteTeam(t, fleet.Options{KeeperFlags: flags}), sqliteImage(t, rt)
		inside := func(script string) string { return m.run("env", "exec", production, "--", "sh", "-ec", script) }
		sql := func(statement string) string { return inside("sqlite3 " + oddDatabase + " '" + statement + "'") }
		deploy := func(version, migration string) {
			before := fmt.Sprintf("before: [sqlite3, /storage/idle, %q]", migration)
			m.run("release", "create", "shop", version,
				"--file", image, "--file", m.write("service.yaml", sqliteService+before))
			m.rollout("deploy", version, "--wait")
		}
		m.setBackup(m.repository, "drill: true,")
		deploy("1", "SELECT 1")
		outside := filepath.Join(m.dir, "outside")
		m.sh("sqlite3 outside 'CREATE TABLE secrets (text)'")
		inside("ln -s " + outside + " /storage/link; ln -s " + m.dir + " /storage/folder; echo photo >/storage/photo")
		sql("INSERT INTO orders VALUES (2)")
		const describe = "cd /storage; stat -c '%N %u:%g %a' idle link folder photo private/*.db"
		files := inside(describe + "; test ! -e idle-shm; test -s private/*-wal")

		t.Log("the snapshot has the copies and the links, and the application keeps its files")
		require.NotContains(t, m.run("env", "backup", production, "--init"), "Files:", "restic's output is left out")
		require.NotRegexp(t, `-wal|-shm|outside`, m.restic("ls latest"))
		require.Equal(t, files, inside(describe+"; test ! -e idle-shm"))
		m.await("a drill by schedule", func() bool {
			return m.holds(`SELECT count(*) > 0 FROM forge.commands
				WHERE task = $1 AND due_at IS NOT NULL AND state = 'succeeded'`, model.BackupDrillTask)
		})
		require.Contains(t, m.run("env", "backup", production, "--drill"), "2 SQLite databases are sound")
		m.rollout("restore", "--yes")
		require.Equal(t, files, inside(describe))
		require.Equal(t, "1\n2\n", sql("SELECT id FROM orders"))

		t.Log("a migration is backed up without any setting, and is undone")
		sql("INSERT INTO orders VALUES (3)")
		const ticket = "INSERT INTO tickets DEFAULT VALUES; SELECT group_concat(id) FROM tickets"
		sql("CREATE TABLE tickets (id INTEGER PRIMARY KEY AUTOINCREMENT)")
		deploy("2", "DROP TABLE notes; CREATE TABLE notes (id)")
		sql(ticket)
		const describeUpload = "stat -c '%n %u:%g %a %s' /storage/new /storage/new/photo"
		upload := inside("mkdir /storage/new; echo photo >/storage/new/photo; " + describeUpload)
		m.run("env", "undo", production, "--yes")
		require.Equal(t, "2\n", sql(ticket))
		require.Equal(t, upload, inside(describeUpload))
		require.Equal(t, "1\n", inside("sqlite3 /storage/idle 'SELECT id FROM notes'"))
		require.Equal(t, "1\n2\n3\n", sql("SELECT id FROM orders"))

		t.Log("a damaged database fails each backup, which stores the other files and deletes nothing")
		m.run("env", "backup", production)
		sound := strings.Fields(m.run("env", "backup", production, "--list", "-o", "name"))[0]
		inside("echo new >/storage/photo; yes | dd of=/storage/idle bs=1k seek=4 count=4 conv=notrunc")
		m.requireFailure("volumes/storage/idle is damaged.*" + sound)
		m.run("env", "stop", production, "--yes", "--wait")
		m.requireFailure("volumes/storage/idle is damaged.*" + sound)
		require.Equal(t, "new\n", m.restic("dump latest /volumes/storage/photo"))
		_, refusal := m.try("env", "restore", production, "--yes")
		require.Contains(t, refusal, sound)
		m.rollout("restore", sound, "--yes")
		require.Equal(t, "1\n", inside("sqlite3 /storage/idle 'SELECT id FROM notes'"))

		t.Log("a broken upload fails nothing, but damage fails the backup of the stopped application")
		inside("head -c 4096 /storage/idle >/storage/upload")
		m.run("env", "backup", production)
		m.run("env", "backup", production, "--drill")
		m.run("env", "stop", production, "--yes", "--wait")
		inside("yes | dd of=/storage/idle bs=1k seek=4 count=4 conv=notrunc")
		m.requireFailure("volumes/storage/idle is damaged")
	})
}
