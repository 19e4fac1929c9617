//go:build e2e

// This file finds a mistake in the WAL of a real PostgreSQL, and takes it back.

package services

import (
	"bufio"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
)

func TestMistakeIsListedFirstAndItsRowsComeBack(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		m := newDrillTeam(t, rt, false)
		m.deployWith("1", "backup: postgres")
		require.Regexp(t, `stores\s+no\s+WAL`, m.fails("forgeyard env changes "+production))
		m.sql("postgres", `CREATE TABLE customers AS SELECT generate_series(1, 50) id;
			ALTER TABLE customers ADD PRIMARY KEY (id); CREATE TABLE sessions (id int); CREATE TABLE notes (body text);
			CREATE TABLE drafts (); CREATE TABLE orders (id int PRIMARY KEY, customer int REFERENCES customers ON DELETE CASCADE);
			INSERT INTO orders SELECT n, n % 50 + 1 FROM generate_series(1, 500) n`)
		m.snapshot("--init")
		m.awaitLog()
		expire := strings.Repeat("INSERT INTO sessions SELECT generate_series(1, 100); DELETE FROM sessions;", 20)
		m.sql("postgres", expire+"INSERT INTO orders VALUES (501, 7); DELETE FROM customers WHERE id = 7;"+expire+
			"INSERT INTO orders VALUES (502, 8); BEGIN; DELETE FROM orders; ROLLBACK")

		var list model.ChangeList
		require.NoError(t, json.Unmarshal([]byte(m.run("env", "changes", production, "-o", "json")), &list))
		require.Len(t, list.Commits, 1)
		said := m.run("env", "changes", production, "--since", "10m ago")
		t.Log(said)
		require.Contains(t, said, "deleted customers 1, orders 11")
		require.Contains(t, said, "40 similar commits deleted sessions 4000")

		m.sql("postgres", "TRUNCATE notes; DROP TABLE drafts")
		require.Regexp(t, "dropped drafts\n.*truncated notes\n.*deleted customers", m.run("env", "changes", production))
		require.NotContains(t, m.run("env", "changes", production, "--table", "notes"), "drafts")
		require.Contains(t, m.fails("forgeyard env changes "+production+" --table note"), `"note"`)
		require.Contains(t, m.fails("forgeyard env restore "+production+" --before 0/10 --yes"), "0/10")

		mistake := list.Commits[0].ID
		before := "forgeyard env exec " + production + " --before " + mistake + " -- psql -Atc "
		require.Equal(t, "501\n", m.sh(before+"'SELECT count(*) FROM orders' 2>/dev/null"))
		require.Contains(t, m.fails(before+"'DELETE FROM orders'"), "read-only")
		require.NoDirExists(t, filepath.Join(m.folder, "drill-scratch"))

		revert := "forgeyard env changes " + production + " " + mistake + " --revert"
		require.Contains(t, m.sh(revert+" --dry-run"), "INSERT INTO public.orders")
		require.Contains(t, m.fails(revert), "--yes")
		require.Equal(t, "491", m.sql("postgres", "SELECT count(*) FROM orders"))
		names := strings.NewReplacer("db/", "shop/", "0/4A062E8", mistake, "12:00", "1h")
		said = m.sh("echo y | script -qec '" + names.Replace(section(t, "bad-day.md", "Deleted data")) + "' /dev/null")
		t.Log(said)
		require.Contains(t, said, "12 deleted rows are back")
		require.Equal(t, "502", m.sql("postgres", "SELECT count(*) FROM orders"))
		require.Contains(t, m.sh(revert+" --yes"), "no row needs a change")
		require.Contains(t, m.run("audit", "list", "-o", "json"), mistake)

		t.Log("a later write conflicts in another database, and the revert needs two replays")
		m.sql("postgres", "CREATE DATABASE other")
		m.sql("other", `CREATE TABLE stock (id int PRIMARY KEY, n int); INSERT INTO stock VALUES (1, 5), (2, 6), (3, 7);
			UPDATE stock SET n = 0; UPDATE stock SET n = n + 1 WHERE id = 1`)
		revert = "forgeyard env changes " + production + " --revert --yes " + m.commitOf("stock")
		said = m.fails(revert)
		t.Log(said)
		require.Regexp(t, `(?s)n was '5', became '0', and is now '1'.*--keep-newer`, said)
		t.Log(m.sh(revert + " --keep-newer"))
		require.Equal(t, "1\n6\n7", m.sql("other", "SELECT n FROM stock ORDER BY id"))
		said = m.fails("forgeyard env changes " + production + " --revert --yes " + m.commitOf("drafts"))
		require.Regexp(t, `(?s)dropped.*env\s+exec\s+-it`, said)
		require.Regexp(t, `volumes +data \d`, m.run("env", "status", production))
	}, runtimes.Podman)
}

// commitOf returns the first commit that is listed for a table.
func (m *drillTeam) commitOf(table string) string {
	var list model.ChangeList
	said := m.run("env", "changes", production, "--table", table, "-o", "json")
	require.NoError(m.t, json.Unmarshal([]byte(said), &list))
	require.NotEmpty(m.t, list.Commits)
	return list.Commits[0].ID
}

// tunnel returns the URL of a tunnel, and a function that ends it.
func (m *drillTeam) tunnel(flags string) (url string, end func()) {
	tunnel := m.shell("exec forgeyard env tunnel " + production + flags)
	out, err := tunnel.StdoutPipe()
	require.NoError(m.t, errors.Join(err, tunnel.Start()))
	url, err = bufio.NewReader(out).ReadString('\n')
	require.NoError(m.t, err)
	return strings.TrimSpace(url), func() { _, _ = tunnel.Process.Signal(os.Interrupt), tunnel.Wait() }
}

func TestTunnelOnlyReadsUnlessItMayWrite(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		m := newDrillTeam(t, rt, false)
		m.deployWith("1", "backup: postgres")
		m.sql("postgres", "CREATE TABLE orders AS SELECT generate_series(1, 200000) id")
		url, end := m.tunnel("")
		psql := "psql '" + url + "' -Atc "
		require.Equal(t, "200000\n", m.sh(psql+"'TABLE orders' | wc -l"))
		require.Contains(t, m.fails(psql+"'DELETE FROM orders'"), "read-only")
		require.Contains(t, m.fails(psql+"'BEGIN READ WRITE; DELETE FROM orders'"), "permission denied")
		require.Contains(t, m.fails(strings.Replace(psql, "@", "x@", 1)+"''"), "password")
		require.Contains(t, m.fails(strings.Replace(psql, "/?", "/none?", 1)+"''"), `"none" does not exist`)
		require.Contains(t, m.fails("timeout -s INT 3 "+psql+"'SELECT pg_sleep(600)'"), "canceling statement")
		end()
		require.Contains(t, m.fails(psql+"''"), "refused")

		url, end = m.tunnel(" --write")
		defer end()
		require.Equal(t, "DELETE 1\n", m.sh("psql '"+url+"' -c 'DELETE FROM orders WHERE id = 1'"))
		m.sh(`printf '%s\n' 'SELECT pg_sleep(1.1)' | psql '` + url + "'")
		m.await("the slow statement is logged", func() bool {
			return regexp.MustCompile(`duration: .*pg_sleep.1\.1`).MatchString(m.run("env", "logs", production))
		})
	}, runtimes.Podman)
}

// BenchmarkRevert has 1 GB with a busy hour's WAL.
func BenchmarkRevert(b *testing.B) {
	runtimes.EachBenchmark(b, func(b *testing.B, rt *runtimes.Runtime) {
		m, _ := newMeteredTeam(b, rt)
		own, keeper := m.url("postgres:first", "postgres"), m.Hosts()[0].Keeper.PID()
		m.sh(fillCommand() + " " + own + "; psql -c CHECKPOINT " + own)
		m.snapshot("--init")
		m.awaitLog()
		from := m.sql("postgres", "ALTER SYSTEM SET wal_keep_size = '9GB'; SELECT FROM pg_reload_conf(); "+
			"SELECT pg_current_wal_lsn()")
		m.sh(busyHour + own)
		at := m.sql("postgres", "SELECT now()")
		to := m.sql("postgres", "DELETE FROM pgbench_accounts WHERE aid <= 100; SELECT pg_current_wal_lsn()")
		m.awaitSafety()
		m.awaitLog()
		memory := peakMiB(b, keeper)
		reportMedian(b, "changes", func() time.Duration {
			return m.timed(func() { m.run("env", "changes", production) })
		})
		b.ReportMetric(peakMiB(b, keeper)-memory, "changes-growth-MiB")
		reportMedian(b, "waldump", func() time.Duration {
			return m.timed(func() {
				m.sh("$(pg_config --bindir)/pg_waldump -p " + m.folder + "/volumes/data -s " + from + " -e " + to +
					" >/dev/null")
			})
		})
		revert := func() float64 {
			commit := m.commitOf("pgbench_accounts")
			return m.timed(func() { m.run("env", "changes", production, commit, "--revert", "--yes") }).Seconds()
		}
		b.ReportMetric(revert(), "revert-s")
		m.setStaging()
		b.ReportMetric(m.timed(func() {
			m.run("env", "restore", "shop/staging", "--from", production, "--at", at, "--yes")
		}).Seconds(), "restore-s")

		const count = "SELECT count(*) FROM pgbench_accounts"
		rows := m.sql("postgres", count)
		m.sql("postgres", "DELETE FROM pgbench_accounts WHERE aid <= 1000000")
		m.awaitSafety()
		b.ReportMetric(revert(), "revert-million-s")
		b.ReportMetric(peakMiB(b, keeper), "keeper-MiB")
		require.Equal(b, rows, m.sql("postgres", count))
	}, runtimes.Podman)
}
