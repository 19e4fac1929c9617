//go:build e2e

// This file tests the journal of files with a real keeper, restic, SQLite and MinIO.

package services

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/farbucket"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
	"github.com/forgeyard/forgeyard/testkit/miniotest"
)

// journalTeam has an application with the volume storage, whose bucket is behind a proxy.
type journalTeam struct {
	backupTeam
	bucket miniotest.Bucket
	proxy  *farbucket.Proxy
}

// shopWithSQLite keeps a connection to its database open, as Rails does.
const shopWithSQLite = `volumes: {storage: storage}
drain: 1s
health: {steady: 0s}
run: |
  { echo 'PRAGMA journal_mode = WAL; CREATE TABLE IF NOT EXISTS orders (id INTEGER PRIMARY KEY, note);'
    sleep 36000; } | sqlite3 storage/db
`

func newJournalTeam(t testing.TB) *journalTeam {
	opts := fleet.Options{Nodes: 1, Hosts: 1, Secrets: true, KeeperFlags: []string{"--users"}}
	m := &journalTeam{backupTeam: backupTeam{team: newTeam(t, opts, "")}}
	m.sh("chmod 711 . host-1") // Open up the parent folders, so that the service's user can reach its volume.
	m.folder = filepath.Join(m.Hosts()[0].Dir(), "environments", production)
	m.bucket, m.proxy = newProxiedBucket(t, farbucket.Behavior{})
	m.useBucket(m.bucket)
	m.repository = "s3:http://" + m.proxy.Addr + "/" + m.bucket.Name + "/shop"
	m.setBackup(m.repository, "")
	m.run("secret", "import", filepath.Join(m.dir, "backup.env"), "--env", production)
	m.deploy("1", shopWithSQLite)
	return m
}

func (m *journalTeam) deploy(version, service string) string {
	m.run("release", "create", "shop", version, "--file", m.write("service.yaml", service))
	return m.run("env", "deploy", production, version, "--wait")
}

func (m *journalTeam) setCopy() {
	m.run("env", "set", m.write("staging.yaml",
		"{name: shop/staging, copy_of: "+production+", background: true,\n"+
			"hosts: [env=production], rollout: {watch: 0s}}"))
}

func (m *journalTeam) inside(script string) string {
	return m.run("env", "exec", production, "--", "sh", "-ec", "cd storage; "+script)
}

// order adds an order with its upload, and returns a time at which the journal has had a round with both.
func (m *journalTeam) order(id int) string {
	m.inside(fmt.Sprintf("mkdir -p photos; echo %d >photos/%[1]d; sqlite3 -cmd '.timeout 9000' db "+
		"'INSERT INTO orders (id) VALUES (%[1]d)'", id))
	m.awaitSafety()
	return time.Now().Format(time.RFC3339Nano)
}

const ordersAndPhotos = "sqlite3 db 'SELECT group_concat(id) FROM orders'; cat photos/* | xargs"

func (m *journalTeam) log() (log model.LogStatus) {
	var e model.Environment
	_, status := m.try("env", "status", production, "-o", "json")
	require.NoError(m.t, json.NewDecoder(strings.NewReader(status)).Decode(&e), status)
	if e.Data.Backup.Log != nil {
		log = *e.Data.Backup.Log
	}
	return log
}

func (m *journalTeam) awaitSafety() {
	m.t.Helper()
	now := time.Now()
	m.await("the bucket has the last change", func() bool {
		_, status := m.try("env", "status", production, "-o", "json")
		log := m.log()
		return log.Current && log.SafeUntil.After(now) && !strings.Contains(status, `"open"`)
	})
}

func (m *journalTeam) loseDisk() {
	keeper := m.Hosts()[0].Keeper
	require.NoError(m.t, keeper.Kill())
	m.await("the disk is empty", func() bool { return os.RemoveAll(m.folder) == nil })
	require.NoError(m.t, keeper.Start())
	m.await("the loss is reported", func() bool { return m.log().IsLost })
}

// objects returns the size of each object in the bucket whose name has a text.
func (m *journalTeam) objects(part string) map[string]int64 {
	sizes := map[string]int64{}
	for o := range m.bucket.Client.ListObjects(m.t.Context(), m.bucket.Name,
		minio.ListObjectsOptions{Recursive: true}) {
		if require.NoError(m.t, o.Err); strings.Contains(o.Key, part) {
			sizes[o.Key] = o.Size
		}
	}
	return sizes
}

func TestJournalRestoresAnyMomentOfUploadsAndSQLite(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, _ *runtimes.Runtime) {
		m := newJournalTeam(t)
		m.run("env", "backup", production, "--init")
		first := m.order(1)
		m.inside("mkdir -m 750 private; echo key >private/key; chmod 400 private/key; ln -s /etc/shadow link")
		m.order(2)
		require.Regexp(t, `continuous +safe up to .*within five seconds`, m.run("env", "status", production))
		const describe = "stat -c '%N %u:%g %a' private private/key link photos/*; stat -c %y photos/*"
		files := m.inside(describe)

		t.Log("a copy gets a moment")
		m.setCopy()
		m.run("env", "restore", "shop/staging", "--from", production, "--at", first, "--yes")
		require.Equal(t, "1\n1\n", m.run("env", "exec", "shop/staging", "--", "sh", "-c",
			"cd storage; "+ordersAndPhotos))

		t.Log("the manual reads it without Forgeyard")
		m.readByHand()

		t.Log("a lost disk gets the end, with its owners and modes")
		m.loseDisk()
		m.rollout("restore", "--yes")
		require.Equal(t, "1,2\n1 2\n", m.inside(ordersAndPhotos))
		require.Equal(t, files, m.inside(describe))
		m.order(3)
		require.Contains(t, m.run("env", "backup", production, "--drill"), "replayed to its end")

		t.Log("a migration gets a restore point, and its undo keeps the later uploads")
		m.inside("sqlite3 db 'INSERT INTO orders (id) VALUES (4)'")
		said := m.deploy("2", shopWithSQLite+"before: [sqlite3, storage/db, 'DELETE FROM orders']")
		require.Contains(t, said+m.run("env", "status", production), "restore point")
		m.inside("echo 5 >photos/5")
		m.run("env", "undo", production, "--yes")
		require.Equal(t, "1,2,3,4\n1 2 3 5\n", m.inside(ordersAndPhotos))

		t.Log("a moment of an earlier journal is restored in place, and outlasts a loss")
		m.rollout("restore", "--at", first, "--yes")
		require.Equal(t, "1\n1\n", m.inside(ordersAndPhotos))
		m.loseDisk()
		m.rollout("restore", "--yes")
		require.Equal(t, "1\n1\n", m.inside(ordersAndPhotos))
		require.NotContains(t, m.restic("snapshots --json"), "forgeyard-interim")
	}, runtimes.Podman)
}

// readByHand follows the manual, with a folder in place of its client of S3.
func (m *journalTeam) readByHand() {
	for key := range m.objects("/log/" + production) {
		_, name, _ := strings.Cut(key, production)
		file := m.dir + "/bucket" + name
		require.NoError(m.t, m.bucket.Client.FGetObject(m.t.Context(), m.bucket.Name, key, file,
			minio.GetObjectOptions{}))
	}
	page, err := os.ReadFile("../../../docs/reference/journal.md")
	require.NoError(m.t, err)
	block := func(language string) string {
		return regexp.MustCompile("(?s)```" + language + "\n(.*?)```").FindStringSubmatch(string(page))[1]
	}
	m.write("replay.py", block("python"))
	download := regexp.MustCompile(`(?m)^aws s3 .*$`)
	m.sh("set -a; . ./backup.env; RESTIC_REPOSITORY=" + m.repository + "; RESTIC_CACHE_DIR=$PWD/cache\n" +
		download.ReplaceAllLiteralString(block("sh"), `cp -r "bucket/$history" journal`))
	require.Equal(m.t, "1,2\n1 2\n", m.sh("cd files/volumes/storage; "+ordersAndPhotos))
}

func TestJournalOutlastsItsBucketAndItsKeeper(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, _ *runtimes.Runtime) {
		m := newJournalTeam(t)
		m.run("env", "backup", production, "--init")
		m.order(1)

		t.Log("while the bucket is away, the volume is the spool, and that time becomes a gap")
		m.proxy.Set(farbucket.Behavior{Refuses: true})
		m.inside("echo 0 >draft")
		m.await("the status says so", func() bool { return !m.log().Current })
		require.Contains(t, m.run("env", "status", production), "safe only up to")
		m.inside("rm draft; echo 2 >photos/2")
		inGap, safe := time.Now(), m.log().SafeUntil
		m.await("the outage has lasted", func() bool { return time.Since(safe) > 20*time.Second })
		m.proxy.Set(farbucket.Behavior{})
		m.order(3)
		m.await("the status has the gap", func() bool { return len(m.log().Spans) == 2 })
		spans := m.log().Spans
		require.WithinRange(t, inGap, spans[0].To, spans[1].From)
		m.setCopy()
		_, said := m.try("env", "restore", "shop/staging", "--from", production, "--yes", "--at",
			inGap.Add(8*time.Second).Format(time.RFC3339))
		require.Contains(t, said, "may be missing")

		t.Log("a large upload goes in pieces, and a cache is named")
		m.inside("head -c 40000000 /dev/urandom >film")
		m.await("the cache is named", func() bool {
			m.inside("head -c 100000 /dev/urandom >cache")
			return strings.Contains(m.log().Exceptions(), "volumes/storage/cache (every")
		})
		m.await("the film is stored", func() bool { return !strings.Contains(m.log().Exceptions(), "film") })
		for name, size := range m.objects("/log/") {
			require.Less(t, size, int64(9<<20), name)
		}
		film := m.inside("sha256sum film")

		t.Log("a killed keeper begins again")
		keeper := m.Hosts()[0].Keeper
		require.NoError(t, keeper.Kill())
		require.NoError(t, keeper.Start())
		m.await("the service runs", func() bool {
			code, _ := m.try("env", "exec", production, "--", "true")
			return code == 0
		})
		m.await("another base", func() bool { return len(m.objects("/bases/")) == 2 })
		m.order(4)
		m.loseDisk()
		m.rollout("restore", "--yes")
		require.Equal(t, "1,3,4\n1 2 3 4\n"+film, m.inside(ordersAndPhotos+"; sha256sum film; test ! -e draft"))

		t.Log("service.yaml turns it off")
		m.deploy("2", shopWithSQLite+"backup: {continuous: false}")
		require.NotContains(t, m.run("env", "status", production), "continuous")
	}, runtimes.Podman)
}
