//go:build e2e

// This file tests backups of a real PostgreSQL whose dump command is part of a shell pipeline, and starts to fail.

package services

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
)

const pipedDump = `backup:
  dump: pg_dump -U postgres -Fc shop | gzip >/dumps/db.gz
  load: gunzip </dumps/db.gz | pg_restore -U postgres -d postgres --create --exit-on-error
  volumes: [dumps]
health: {steady: 200ms}`

func TestBackupFailsIfItsDumpFailsInsideAShellPipeline(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		messages := make(chan string, 100)
		chat := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			messages <- string(body)
		}))
		t.Cleanup(chat.Close)
		m := backupTeam{team: newTeam(t, fleet.Options{
			Nodes: 1, Hosts: 1, Secrets: true, KeeperFlags: []string{"--users"},
			Receivers: []string{`Slack(name: "team", url_from: Env("CHAT_URL"))`}, Env: []string{"CHAT_URL=" + chat.URL},
		}, "")}
		m.repository = "s3:" + m.newBucket() + "/db"
		m.setBackup(m.repository, "")
		m.sh("printf '\nlisten: private:5432' >>production.yaml; forgeyard env set production.yaml")
		m.sh("{ cat backup.env; echo POSTGRES_PASSWORD=only-for-the-shop; } | forgeyard secret import - --env " + production)
		files, _ := guide(t, "database.md")
		service, _, _ := strings.Cut(strings.Replace(files["service.yaml"], "postgres:17-trixie", "image", 1), "backup:")
		m.run("release", "create", "shop", "1", "--file", postgresImage(t, rt), "--file", m.write("service.yaml", service+pipedDump))
		m.rollout("deploy", "1", "--wait")
		sql := func(database, statement string) string {
			return m.run("env", "exec", production, "--", "psql", "-U", "postgres", "-At", "-d", database, "-c", statement)
		}
		sql("postgres", "CREATE DATABASE shop")
		sql("shop", "CREATE TABLE orders AS SELECT generate_series(1, 1000) AS id")
		m.run("env", "backup", production, "--init")
		good := m.restic("list snapshots --no-lock --quiet")

		sql("postgres", "DROP DATABASE shop")
		m.requireFailure("the dump has failed")
		m.requireFailure("the dump has failed")
		m.await("a person is notified", func() bool { return len(messages) > 0 && strings.Contains(<-messages, "the dump has failed") })
		require.Equal(t, good, m.restic("list snapshots --no-lock --quiet"))
		require.Contains(t, m.rollout("restore", "--yes").Snapshot, good[:8])
		require.Equal(t, "1000\n", sql("shop", "SELECT count(*) FROM orders"))
	}, runtimes.Podman)
}
