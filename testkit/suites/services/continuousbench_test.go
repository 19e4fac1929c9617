//go:build e2e

// This file compares the continuous backup with Debian's pgBackRest, on the same writes and a bucket 25 ms away.

package services

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/farbucket"
	"github.com/forgeyard/forgeyard/testkit/internal/released"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
	"github.com/forgeyard/forgeyard/testkit/miniotest"
	"github.com/forgeyard/forgeyard/testkit/postgres"
)

// busyRate is the number of pgbench's transactions in each second of a busy hour.
const busyRate = 20

// logMeter records the uploads of one program's log.
type logMeter struct {
	bucket http.Handler
	folder string // a part of their paths

	mu      sync.Mutex
	uploads int
	bytes   int64
	last    time.Time     // when the last upload began
	worst   time.Duration // the longest time from the start of an upload to the end of the next
}

func (m *logMeter) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	began := time.Now()
	m.bucket.ServeHTTP(w, r)
	if r.Method != http.MethodPut || !strings.Contains(r.URL.Path, m.folder) {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.bytes += r.ContentLength; !m.last.IsZero() {
		m.worst = max(m.worst, time.Since(m.last))
	}
	m.uploads, m.last = m.uploads+1, began
}

// count returns the number of uploads since the last call of take.
func (m *logMeter) count() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.uploads
}

// take returns the figures since the last call.
func (m *logMeter) take() (bytes int64, worst time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	bytes, worst = m.bytes, m.worst
	m.uploads, m.bytes, m.worst, m.last = 0, 0, 0, time.Time{}
	return bytes, worst
}

// backRest is a PostgreSQL outside of a container that archives its log with pgBackRest.
type backRest struct {
	*drillTeam
	server *postgres.Server
	dir    string
}

func startBackRest(b *testing.B, m *drillTeam, bucket http.Handler) *backRest {
	secure := httptest.NewTLSServer(bucket) // pgBackRest needs TLS.
	b.Cleanup(secure.Close)
	port := secure.URL[strings.LastIndex(secure.URL, ":")+1:]
	dir, err := os.MkdirTemp("", "backrest")
	require.NoError(b, err)
	p := &backRest{drillTeam: m, dir: dir}
	require.NoError(b, os.Chmod(dir, 0o777))
	require.NoError(b, os.WriteFile(filepath.Join(dir, "conf"), fmt.Appendf(nil, `[global]
repo1-type=s3
repo1-path=/backrest
repo1-s3-bucket=%s
repo1-s3-endpoint=127.0.0.1
repo1-storage-port=%s
repo1-storage-verify-tls=n
repo1-s3-uri-style=path
repo1-s3-region=us-east-1
repo1-s3-key=%s
repo1-s3-key-secret=%s
repo1-cipher-type=aes-256-cbc
repo1-cipher-pass=only-for-backrest
repo1-bundle=y
compress-type=zst
process-max=2
start-fast=y
log-level-file=off
lock-path=%[5]s/lock
[db]
pg1-path=%[5]s/data
pg1-socket-path=%[5]s
`, m.bucket.Name, port, miniotest.AccessKey, miniotest.SecretKey, dir), 0o644))
	p.start(b)
	b.Cleanup(func() { require.NoError(b, p.server.Stop(context.Background())) })
	p.run("stanza-create")
	return p
}

func (p *backRest) command() string { return "pgbackrest --config " + p.dir + "/conf --stanza db " }

func (p *backRest) run(args string) { p.sh("runuser -u postgres -- " + p.command() + args) }

func (p *backRest) start(b *testing.B, more ...string) {
	settings := append(postgres.Replicable(), "shared_buffers=16MB", "max_connections=100", "hot_standby=off",
		"archive_mode=on", "archive_timeout=60", "archive_command="+p.command()+"archive-push %p")
	settings = append(settings, more...)
	var err error
	p.server, err = postgres.Start(b.Context(), postgres.Options{Dir: p.dir, Fsync: true, Extra: settings})
	require.NoError(b, err)
}

const stagingURL = "postgres://postgres:of-staging@127.0.0.1:5433/postgres"

// fillCommand adds 1 GB of pgbench's rows. FORGEYARD_BENCH_SCALE lowers that for a trial.
func fillCommand() string {
	return "pgbench -q -i -s " + cmp.Or(os.Getenv("FORGEYARD_BENCH_SCALE"), "68")
}

// newMeteredTeam starts a PostgreSQL whose bucket is 25 ms away.
func newMeteredTeam(b *testing.B, rt *runtimes.Runtime) (*drillTeam, *logMeter) {
	m := newDrillTeam(b, rt, true)
	far := farbucket.New(b, m.bucket.Client.EndpointURL().Host, farbucket.Behavior{Delay: 25 * time.Millisecond})
	meter := &logMeter{bucket: far, folder: "/log/"}
	server := httptest.NewServer(meter)
	b.Cleanup(server.Close)
	m.sh("sed -i 's|" + m.repository + "|s3:" + server.URL + "/" + m.bucket.Name + "/db|' production.yaml; " +
		"forgeyard env set production.yaml")
	m.deployWith("1", "backup: postgres")
	return m, meter
}

// BenchmarkContinuousLoad runs pgbench on a server with a log and on one without. They take turns, because the
// machine's speed drifts by more than the log costs.
func BenchmarkContinuousLoad(b *testing.B) {
	runtimes.EachBenchmark(b, func(b *testing.B, rt *runtimes.Runtime) {
		m, _ := newMeteredTeam(b, rt)
		m.setStaging()
		m.run("env", "deploy", "shop/staging", "1", "--wait")
		own := m.url("postgres:first", "postgres")
		m.sh(fmt.Sprintf("%s %s & %[1]s %[3]s; wait $!", fillCommand(), own, stagingURL))
		m.snapshot("--init")
		rate := func(url string) float64 {
			m.awaitLog()
			m.sh("psql -c CHECKPOINT " + own + "; psql -c CHECKPOINT " + stagingURL + "; sync")
			said := m.sh("pgbench -n -c 4 -T 10 " + url)
			tps, err := strconv.ParseFloat(regexp.MustCompile(`tps = ([\d.]+)`).FindStringSubmatch(said)[1], 64)
			require.NoError(b, err)
			return tps
		}
		rate(own) // The first runs fill the caches.
		rate(stagingURL)
		var ratios []float64
		for round := range 5 {
			var with, without float64
			inTurns(round, func() { with = rate(own) }, func() { without = rate(stagingURL) })
			b.Logf("transactions a second: %.0f with the log, %.0f without", with, without)
			ratios = append(ratios, with/without)
		}
		slices.Sort(ratios)
		b.ReportMetric(ratios[len(ratios)/2], "pgbench-x-without")
	}, runtimes.Podman)
}

// BenchmarkContinuousBackup measures each kind of hour for two minutes.
func BenchmarkContinuousBackup(b *testing.B) {
	runtimes.EachBenchmark(b, func(b *testing.B, rt *runtimes.Runtime) {
		const period = 2 * time.Minute
		m, ours := newMeteredTeam(b, rt)
		theirs := &logMeter{bucket: ours.bucket, folder: "/archive/"}
		peer := startBackRest(b, m, theirs)
		own := m.url("postgres:first", "postgres")
		onBoth := func(command string) {
			peers := peer.server.DSN(postgres.Superuser, "postgres")
			m.sh(fmt.Sprintf("%s %s & %[1]s '%[3]s'; wait $!", command, own, peers))
		}
		onBoth(fillCommand())
		// Autovacuum looks once a minute. Its work on the new rows must not be extrapolated as part of the quiet hour.
		onBoth("psql -c 'VACUUM ANALYZE' -c 'SELECT pg_sleep(70)' -c VACUUM")
		m.snapshot("--init")
		m.awaitLog()
		peer.run("backup --type full")

		measure := func(hour, command string) {
			ours.take()
			theirs.take()
			report := func(name string, meter *logMeter) {
				bytes, worst := meter.take()
				b.ReportMetric(float64(bytes)*float64(time.Hour/period)/1e6, name+hour+"-MB")
				if hour == "busy" {
					b.ReportMetric(worst.Seconds(), name+"loss-s")
				}
			}
			onBoth(command)
			report("", ours)
			// The second minute's segment may arrive just after the period.
			require.Eventually(b, func() bool { return theirs.count() >= 2 }, period, 100*time.Millisecond)
			report("backrest-", theirs)
		}
		seconds := int(period.Seconds()) + 2
		measure("quiet", fmt.Sprintf(
			`sh -c 'for n in 1 2 3 4; do pgbench -n --random-seed 1$n -t 1 "$0"; sleep %d.5; done'`, seconds/4))
		measure("busy", fmt.Sprintf("pgbench -n --random-seed 1 -R %d -T %d", busyRate, seconds))
	}, runtimes.Podman)
}

// busyHour runs the transactions of a busy hour as fast as it can.
var busyHour = fmt.Sprintf("pgbench -n --random-seed 2 -c 4 -t %d ", busyRate*3600/4)

// reportMedian runs something three times, and reports the median of its times.
func reportMedian(b *testing.B, name string, run func() time.Duration) {
	times := []time.Duration{run(), run(), run()}
	b.Log(name, times)
	slices.Sort(times)
	b.ReportMetric(times[1].Seconds(), name+"-s")
}

// timed returns how long a function takes, from a moment at which the disk is idle.
func (m *drillTeam) timed(f func()) time.Duration {
	m.sh("sync")
	began := time.Now()
	f()
	return time.Since(began)
}

// BenchmarkMoment restores 1 GB with a busy hour's WAL into a copy, and undoes a migration of that data.
func BenchmarkMoment(b *testing.B) {
	runtimes.EachBenchmark(b, func(b *testing.B, rt *runtimes.Runtime) {
		m, _ := newMeteredTeam(b, rt)
		own := m.url("postgres:first", "postgres")
		m.sh(fillCommand() + " " + own + "; psql -c CHECKPOINT " + own)
		m.snapshot("--init")
		m.awaitLog()
		m.sh(busyHour + own)
		const count = "SELECT count(*) FROM pgbench_history"
		rows, at := m.sql("postgres", count), m.sql("postgres", "SELECT now()")
		m.sql("postgres", "CREATE TABLE later ()")
		m.awaitSafety()
		m.setStaging()
		reportMedian(b, "restore", func() time.Duration {
			m.awaitLog()
			took := m.timed(func() {
				m.run("env", "restore", "shop/staging", "--from", production, "--at", at, "--yes")
			})
			require.Equal(b, rows+"\n", m.sh("psql -Atc '"+count+"' "+stagingURL))
			return took
		})

		m.setApplication()
		m.migrate("1", "SELECT")
		require.Contains(b, m.migrate("2", "TRUNCATE pgbench_history"), "restore point")
		m.awaitLog()
		b.ReportMetric(m.timed(func() { m.run("env", "undo", migrating, "--yes") }).Seconds(), "undo-s")
		require.Equal(b, rows, m.sql("postgres", count))
	}, runtimes.Podman)
}

// BenchmarkMomentBefore is BenchmarkMoment with the daemon, the keeper and the CLI of the previous release.
func BenchmarkMomentBefore(b *testing.B) {
	b.Setenv("FORGEYARD_BIN", released.Binary(b))
	BenchmarkMoment(b)
}

// BenchmarkMomentOfBackRest restores the same data with pgBackRest, until its server takes connections.
func BenchmarkMomentOfBackRest(b *testing.B) {
	runtimes.EachBenchmark(b, func(b *testing.B, rt *runtimes.Runtime) {
		m, meter := newMeteredTeam(b, rt)
		peer := startBackRest(b, m, meter.bucket)
		url := "'" + peer.server.DSN(postgres.Superuser, "postgres") + "'"
		m.sh(fillCommand() + " " + url)
		peer.run("backup --type full")
		m.sh(busyHour + url)
		peer.run("check") // The restore must not wait for its WAL to reach the bucket.
		reportMedian(b, "restore", func() time.Duration {
			require.NoError(b, peer.server.Kill())
			m.sh("rm -r " + peer.dir + "/data")
			return m.timed(func() {
				peer.run("restore --target-timeline current")
				peer.start(b, "archive_mode=off")
			})
		})
	}, runtimes.Podman)
}
