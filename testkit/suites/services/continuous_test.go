//go:build e2e

// This file follows docs/continuous-backup.md with a real PostgreSQL, restic, MinIO and container runtime.

package services

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
	"github.com/forgeyard/forgeyard/testkit/postgres"
)

// newLoggedTeam returns a team whose PostgreSQL has a table of orders, and has had its first backup.
func newLoggedTeam(t *testing.T, rt *runtimes.Runtime) *drillTeam {
	m := newDrillTeam(t, rt, false)
	m.deployWith("1", "backup: postgres")
	m.sql("postgres", "CREATE TABLE orders (id bigint PRIMARY KEY)")
	m.snapshot("--init")
	m.awaitLog()
	return m
}

func (m *drillTeam) data() (d model.Data) {
	var e model.Environment
	_, status := m.try("env", "status", production, "-o", "json")
	require.NoError(m.t, json.NewDecoder(strings.NewReader(status)).Decode(&e), status)
	return *e.Data
}

func (m *drillTeam) awaitLog() {
	m.t.Helper()
	m.await("the log is current, and no task is open", func() bool {
		_, status := m.try("env", "status", production, "-o", "json")
		return m.data().Backup.Log.Current && !strings.Contains(status, `"open"`)
	})
}

// awaitSafety waits until the status says that the bucket has every commit so far.
func (m *drillTeam) awaitSafety() {
	m.t.Helper()
	now := time.Now()
	m.await("the bucket has the last commit", func() bool { return m.data().Backup.Log.SafeUntil.After(now) })
}

// loseDisk restarts the host without the environment's folder. It calls some functions while the host is down.
func (m *drillTeam) loseDisk(meanwhile ...func()) {
	keeper := m.Hosts()[0].Keeper
	require.NoError(m.t, keeper.Kill())
	for _, f := range meanwhile {
		f()
	}
	m.await("the disk is empty", func() bool { return os.RemoveAll(m.folder) == nil })
	require.NoError(m.t, keeper.Start())
	m.await("the loss is reported", func() bool { return m.data().Backup.Log.IsLost })
}

// order commits an order, and returns a later moment as a user would type it.
func (m *drillTeam) order(id int) string {
	return m.sql("postgres", fmt.Sprintf("INSERT INTO orders VALUES (%d); SELECT clock_timestamp()", id))
}

func (m *drillTeam) orders() string {
	return m.sql("postgres", listOrders)
}

func (m *drillTeam) setStaging() {
	m.run("env", "set", m.write("staging.yaml",
		"{name: shop/staging, hosts: [env=production], listen: '127.0.0.1:5433', rollout: {watch: 0s}}"))
	m.sh("printf of-staging | forgeyard secret set POSTGRES_PASSWORD --env shop/staging")
}

// migrating is an application of the team's PostgreSQL.
const migrating = "app/production"

func (m *drillTeam) setApplication() {
	m.run("env", "set", m.write("app.yaml", "{name: "+migrating+", hosts: [env=production], "+
		"rollout: {watch: 0s, backup_first: ["+production+"]}}"))
}

// migrate deploys a version of that application.
func (m *drillTeam) migrate(version, statement string) string {
	service := fmt.Sprintf("{before: [psql, '%s', -c, '%s'], processes: {work: {run: sleep 600}}}",
		m.url("postgres:first", "postgres"), statement)
	m.run("release", "create", "app", version, "--file", m.write("service.yaml", service))
	return m.run("env", "deploy", migrating, version, "--wait")
}

// section returns the shell commands under a heading of a guide.
func section(t *testing.T, page, heading string) string {
	text, err := os.ReadFile("../../../docs/" + page)
	require.NoError(t, err)
	return regexp.MustCompile("(?s)## " + heading + "\n.*?```sh\n(.*?)```").FindStringSubmatch(string(text))[1]
}

// pieces returns the names of the log's pieces that have content, in the order of their positions.
func (m *drillTeam) pieces() (names []string) {
	options := minio.ListObjectsOptions{Recursive: true}
	for object := range m.bucket.Client.ListObjects(m.t.Context(), m.bucket.Name, options) {
		require.NoError(m.t, object.Err)
		if object.Size > 0 && strings.Contains(object.Key, "/log/"+production+"/") {
			names = append(names, object.Key)
		}
	}
	return names
}

func TestContinuousBackupGuideWorksAsWritten(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		m := newLoggedTeam(t, rt)
		t.Log(m.run("env", "status", production))
		m.order(1)
		before := m.order(2)
		m.sql("postgres", "DELETE FROM orders")
		m.order(3)

		t.Log("a wrong DELETE is repaired by hand, and no later order is lost")
		m.setStaging()
		names := strings.NewReplacer("db/", "shop/", "--before 0/4A062E8", "--at '"+before+"'")
		t.Log(m.sh(names.Replace(section(t, "mistakes.md", "Copy rows by hand"))))
		require.Equal(t, "1 2 3", m.orders())

		t.Log("production goes back, and its discarded writes stay in the log")
		said := m.run("env", "restore", production, "--at", before, "--yes")
		t.Log(said)
		require.Contains(t, said, "last commit")
		require.Equal(t, "1 2", m.orders())
		discarded, isMoment := model.ParseMoment(m.data().Discarded.Snapshot)
		require.True(t, isMoment, m.data().Discarded)
		m.awaitLog()
		require.Len(t, m.data().Backup.Log.Spans, 2)
		require.Equal(t, "1", m.sql("postgres", "SELECT count(*) FROM pg_replication_slots"))

		t.Log("the disk is lost while orders arrive")
		writer := writeOrders(t, 10, m.url("postgres:first", "postgres"))
		m.await("orders arrive", func() bool { return writer.count.Load() > 20 })
		acknowledged := writer.count.Load()
		position := m.sql("postgres",
			"SELECT lpad(upper(to_hex((pg_current_wal_flush_lsn() - '0/0')::bigint)), 16, '0')")
		m.await("they are stored unasked", func() bool {
			for _, name := range m.pieces() {
				isPiece := filepath.Base(filepath.Dir(name)) == "log" // and not the record of the restore
				if isPiece && filepath.Base(name) >= position && !strings.Contains(name, "/"+discarded.History+"/") {
					return true
				}
			}
			return false
		})
		m.loseDisk(writer.stop)
		t.Log(m.run("env", "restore", production, "--yes"))
		restored, err := strconv.ParseInt(m.sql("postgres", "SELECT count(*) FROM orders WHERE id > 10"), 10, 64)
		require.NoError(t, err)
		require.GreaterOrEqual(t, restored, acknowledged)
	}, runtimes.Podman)
}

func TestMigrationGetsARestorePointAndIsUndoneByAReplay(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		m := newLoggedTeam(t, rt)
		m.setApplication()
		m.migrate("1", "SELECT")
		m.order(1)
		last := m.data().Backup.Last.ID
		require.Contains(t, m.migrate("2", "DELETE FROM orders"), "restore point")
		require.Equal(t, last, m.data().Backup.Last.ID, "no dump was taken")
		m.order(2)
		t.Log(m.run("env", "undo", migrating, "--yes"))
		require.Equal(t, "1", m.orders())
		m.awaitLog()

		t.Log("the discarded order can be had, and an unlogged table calls for a dump")
		m.run("env", "restore", production, m.data().Discarded.Snapshot, "--yes")
		require.Equal(t, "2", m.orders())
		m.awaitLog()
		m.sql("postgres", "CREATE UNLOGGED TABLE sessions AS SELECT 1")
		require.NotContains(t, m.migrate("3", "DELETE FROM sessions"), "restore point")
		said := m.run("env", "restore", production, "--at", m.order(3), "--yes")
		require.Regexp(t, `(?s)postgres.public.sessions.*postgres.public.sessions`, said, "the plan and the result")
	}, runtimes.Podman)
}

func TestGapInTheLogFailsTheDrillAndIsNamedByARestore(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		m := newLoggedTeam(t, rt)
		m.order(1)
		require.Contains(t, m.run("env", "backup", production, "--drill"), "the WAL was replayed to its end")
		metrics, _ := get(http.DefaultClient, m.Nodes()[0].Endpoint()+"/metrics")
		require.Contains(t, metrics, `forgeyard_service_log_safe_timestamp_seconds{environment="shop/production"}`)

		t.Log("the manual's commands read the log")
		dir, err := os.MkdirTemp("", "byhand")
		require.NoError(t, err)
		defer os.RemoveAll(dir)
		require.NoError(t, os.Chmod(dir, 0o755))
		all := m.pieces()
		for _, name := range all {
			object, err := m.bucket.Client.GetObject(t.Context(), m.bucket.Name, name, minio.GetObjectOptions{})
			require.NoError(t, err)
			content, err := io.ReadAll(object)
			require.NoError(t, err)
			_, rest, _ := strings.Cut(name, production)
			path := filepath.Join(dir, "histories", rest)
			require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
			require.NoError(t, os.WriteFile(path, content, 0o600))
		}
		commands := section(t, "reference/wal.md", "Read the WAL without Forgeyard")
		m.sh(fmt.Sprintf("set -a; . ./backup.env; RESTIC_REPOSITORY=%s; cd %s\n", m.repository, dir) +
			strings.ReplaceAll(commands, "db/", "shop/") + "mv base/volumes/data .; chown -R postgres data")
		byHand, err := postgres.Start(t.Context(), postgres.Options{Dir: dir, Extra: postgres.Replicable()})
		require.NoError(t, err)
		require.Equal(t, "1\n", m.sh("psql -Atc 'TABLE orders' '"+byHand.DSN(postgres.Superuser, "postgres")+"'"))
		require.NoError(t, byHand.Kill())

		err = m.bucket.Client.RemoveObject(t.Context(), m.bucket.Name, all[len(all)-1], minio.RemoveObjectOptions{})
		require.NoError(t, err)
		after := m.order(2)
		m.drillFails("the bucket lacks the changes from")
		code, said := m.try("env", "restore", production, "--at", after, "--yes")
		require.Equal(t, 1, code, said)
		require.Regexp(t, `(?s)lacks\s+the\s+log.*`+time.Now().UTC().Format("2006-"), said)
		require.Equal(t, "1 2", m.orders())

		m.await("a base ends the gap", func() bool {
			log := m.data().Backup.Log
			return log.Current && len(log.Spans) == 2
		})
	}, runtimes.Podman)
}

func TestFormerRepositoryGetsTheLogUntilTheNewOneHasABase(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		m := newLoggedTeam(t, rt)
		m.setBackup(m.repository+"-new", "")
		m.await("the host has the order", func() bool {
			return m.data().Backup.Log.Problem == "it begins with the next backup"
		})
		for id := range 2 {
			before := len(m.pieces())
			m.order(id)
			m.await("the order is stored", func() bool { return len(m.pieces()) > before })
		}
		require.Contains(t, m.run("env", "backup", production, "--init"), "NoncurrentVersionExpiration")
		m.awaitLog()
		m.await("the former slot is dropped", func() bool {
			return m.sql("postgres", "SELECT count(*) FROM pg_replication_slots") == "1"
		})
	}, runtimes.Podman)
}
