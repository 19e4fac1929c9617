//go:build e2e

// This file benchmarks a fleet with three years of history. It measures how many database pages
// routine operations read, and how much time and memory it takes to delete old data.

package benchmarks

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/aged"
	"github.com/forgeyard/forgeyard/testkit/internal/product"
	"github.com/forgeyard/forgeyard/testkit/postgres"
)

// shippingFleet is a fleet with five projects. Each has a production environment, and a staging environment that follows a channel. Each release has 16 files.
type shippingFleet struct {
	*fleet.Fleet
	b       *testing.B
	db      *pgx.Conn
	cliPeak float64 // the CLI's peak memory, in MiB
}

const seedProjects = `
forgeyard host label host-1 web
printf 'run: [sleep, "86400"]\nhealth: {steady: 100ms}\ndrain: 100ms\n' >service.yaml
mkdir app; for i in $(seq 15); do echo $i >app/layer$i; done
for p in app1 app2 app3 app4 app5; do
	forgeyard release channel set $p/stable
	printf 'name: %s/production\nhosts: [web]\nrollout: {watch: 0s}\n' $p >env.yaml; forgeyard env set env.yaml
	sed -i s/production/staging/ env.yaml; echo "follow: $p/stable" >>env.yaml; forgeyard env set env.yaml
	for e in staging production staging production; do echo $RANDOM$RANDOM >app/layer1; forgeyard ship $p/$e --file app; done
done`

func startShipping(b *testing.B, perDay int, o fleet.Options) *shippingFleet {
	o.Hosts = 1
	f := &shippingFleet{Fleet: startFleetWith(b, o), b: b}
	require.NoError(b, f.Postgres().Configure(b.Context(), "shared_preload_libraries", "pg_stat_statements"))
	require.NoError(b, f.StopPostgres(b.Context()))
	// Wait until the daemons have noticed that PostgreSQL is down. Otherwise their first write after its restart could use a dead pooled connection.
	f.awaitReadiness(http.StatusServiceUnavailable)
	require.NoError(b, f.StartPostgres(b.Context()))
	f.awaitReadiness(http.StatusOK)
	require.NoError(b, f.WaitHealthy(b.Context()))
	var err error
	f.db, err = pgx.Connect(b.Context(), f.Postgres().DSN(postgres.Superuser, "forgeyard"))
	require.NoError(b, err)
	b.Cleanup(func() { _ = f.db.Close(b.Context()) })
	f.sql("CREATE EXTENSION pg_stat_statements")
	f.sh(seedProjects)
	aged.Add(b, f.db.Config().ConnString(), perDay)
	return f
}

// awaitReadiness waits until every daemon answers /readyz with the given status.
func (f *shippingFleet) awaitReadiness(status int) {
	for _, node := range f.Nodes() {
		require.Eventually(f.b, func() bool {
			response, err := http.Get(node.Endpoint() + "/readyz")
			if err != nil {
				return false
			}
			defer response.Body.Close()
			return response.StatusCode == status
		}, trialBound, 50*time.Millisecond, "%s does not answer /readyz with %d", node.Name, status)
	}
}

func (f *shippingFleet) sql(statement string) {
	_, err := f.db.Exec(f.b.Context(), statement)
	require.NoError(f.b, err)
}

// sh runs a script, and returns how many seconds it took.
func (f *shippingFleet) sh(script string) float64 {
	cmd := exec.CommandContext(f.b.Context(), "bash", "-ec", `forgeyard() { "$0" "$@"; }; `+script, product.Binary(f.b))
	cmd.Dir, cmd.Env = f.Dir(), append(os.Environ(), "FORGEYARD_ENDPOINTS="+f.Nodes()[0].Endpoint())
	began := time.Now()
	out, err := cmd.CombinedOutput()
	require.NoError(f.b, err, "%s\n%s", script, out[max(0, len(out)-2000):])
	f.cliPeak = max(f.cliPeak, float64(cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss)/1024)
	return time.Since(began).Seconds()
}

// pages runs a script, and returns how many database pages the daemons read meanwhile. It counts only the SQL statements that match pattern.
func (f *shippingFleet) pages(script, pattern string) (pages float64) {
	f.sql("SELECT pg_stat_statements_reset()")
	f.sh(script)
	var largest string
	require.NoError(f.b, f.db.QueryRow(f.b.Context(), `
		SELECT sum(pages), array_to_string((array_agg(format('%s in %s calls: %s', pages, calls, text) ORDER BY pages DESC))[:6], E'\n')
		  FROM (SELECT shared_blks_hit + shared_blks_read + temp_blks_read AS pages, calls, left(regexp_replace(query, '\s+', ' ', 'g'), 130) AS text
		          FROM pg_stat_statements WHERE userid <> current_user::regrole AND query ~ $1) s`, pattern).Scan(&pages, &largest))
	f.b.Logf("%s\n%s", script, largest)
	return pages
}

// BenchmarkAgedReads reports how many database pages a fleet with a long history reads, and the ratio to a new fleet. Both fleets have a
// notification receiver and a retention policy that deletes nothing yet, so that their periodic work counts too.
func BenchmarkAgedReads(b *testing.B) {
	var fresh map[string]float64
	for _, perDay := range []int{0, 30, 300} {
		b.Run(fmt.Sprint(perDay), func(b *testing.B) {
			f := startShipping(b, perDay, fleet.Options{Receivers: []string{quietReceiver(b)}, Env: []string{"FORGEYARD_RETENTION_RELEASES=30000h"}})
			pages := map[string]float64{
				"idle":     f.pages("sleep 61", ""),
				"status":   f.pages("for i in $(seq 50); do forgeyard env status app1/staging; done", "") / 50,
				"rollback": f.pages("for i in 1 2 3 4 5; do forgeyard env rollback app$i/production --wait; done", "") / 5,
				"history":  f.pages("forgeyard cluster history", "FROM coordination.audit"),
				"audit":    f.pages("forgeyard audit list --action cluster.remove", "FROM coordination.audit"),
			}
			if perDay == 0 {
				fresh = pages
			}
			for work, n := range pages {
				b.ReportMetric(n, work+"-pages")
				if fresh != nil {
					b.ReportMetric(n/fresh[work], work+"-x-new")
				}
			}
			var size float64
			require.NoError(b, f.db.QueryRow(b.Context(), "SELECT pg_database_size(current_database()) / 2^20").Scan(&size))
			b.ReportMetric(size, "database-MiB")
			b.ReportMetric(0, "ns/op")
		})
	}
}

// storeOldFiles creates count empty, year-old blobs in the artifact store, one for each release that the benchmark has added.
func (f *shippingFleet) storeOldFiles(count int) {
	for n := 1; n <= count; n++ {
		sum := sha256.Sum256(binary.BigEndian.AppendUint32(nil, uint32(n)))
		file := fmt.Sprintf("%s/cas/kept/sha256/%x/%x", f.Dir(), sum[:1], sum[1:])
		require.NoError(f.b, os.MkdirAll(filepath.Dir(file), 0o700))
		require.NoError(f.b, os.WriteFile(file, nil, 0o400))
		require.NoError(f.b, os.Chtimes(file, time.Time{}, time.Now().AddDate(-1, 0, 0)))
	}
}

// BenchmarkAgedCleaning times three steps on a fleet with a long history: a garbage collection with
// nothing to delete, `release prune` for each project, and a second garbage collection.
func BenchmarkAgedCleaning(b *testing.B) {
	var smaller map[string]float64
	for _, perDay := range []int{30, 300} {
		b.Run(fmt.Sprint(perDay), func(b *testing.B) {
			f := startShipping(b, perDay, fleet.Options{})
			f.storeOldFiles(perDay * aged.Days)
			seconds := map[string]float64{
				"mark":    f.sh("forgeyard gc run"),
				"prune":   f.sh("for i in 1 2 3 4 5; do forgeyard release prune app$i --keep 10 --older-than 90d --yes >pruned; done"),
				"collect": f.sh("forgeyard gc run"),
			}
			var kept, deleted int
			require.NoError(b, f.db.QueryRow(b.Context(), `SELECT count(*), (SELECT sum((report->>'deleted')::int) FROM forge.collections)
				FROM forge.releases WHERE deleted_at IS NULL AND version ^@ 'old-'`).Scan(&kept, &deleted))
			require.InDelta(b, 90*perDay, kept, 10)
			require.Equal(b, perDay*aged.Days-kept, deleted)
			for work, s := range seconds {
				b.ReportMetric(s, work+"-s")
				if smaller != nil {
					b.ReportMetric(s/smaller[work], work+"-x-30")
				}
			}
			smaller = seconds
			b.ReportMetric(memoryOf(b, f.Nodes()[0].PID(), "VmHWM:"), "daemon-MiB")
			b.ReportMetric(f.cliPeak, "cli-MiB")
			b.ReportMetric(0, "ns/op")
		})
	}
}
