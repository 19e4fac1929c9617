//go:build e2e

// This file compares a drill with running restic and pg_restore by hand, and measures what the live database's clients notice of it.

package services

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
	"github.com/forgeyard/forgeyard/testkit/postgres"
)

// rowsVariable names the environment variable that overrides the number of rows, for a quick check of the benchmark itself.
const rowsVariable = "FORGEYARD_BENCH_ROWS"

// latencyDuring calls f while a client reads and writes a row a hundred times a second. It returns how long f took, and the client's p99.
func latencyDuring(b *testing.B, url string, f func()) (took, p99 time.Duration) {
	conn, err := pgx.Connect(b.Context(), url)
	require.NoError(b, err)
	defer conn.Close(b.Context())
	ctx, stop := context.WithCancel(b.Context())
	defer stop()
	var latencies []time.Duration
	var client sync.WaitGroup
	client.Go(func() {
		// Count from the time at which a request was due, so that a stall counts for each request that it has delayed.
		for due := time.Now(); ctx.Err() == nil && err == nil; due = due.Add(10 * time.Millisecond) {
			<-time.After(time.Until(due))
			_, err = conn.Exec(b.Context(), `INSERT INTO visits SELECT id FROM events WHERE id = $1`, len(latencies)%1000+1)
			latencies = append(latencies, time.Since(due))
		}
	})
	began := time.Now()
	f()
	took = time.Since(began)
	stop()
	client.Wait()
	require.NoError(b, err)
	slices.Sort(latencies)
	return took, latencies[len(latencies)*99/100]
}

// BenchmarkDrill restores 1 GB of rows in one table with an index. By hand, the dump is loaded into a server that already runs.
func BenchmarkDrill(b *testing.B) {
	runtimes.EachBenchmark(b, func(b *testing.B, rt *runtimes.Runtime) {
		m, rows := newDrillTeam(b, rt, true), cmp.Or(os.Getenv(rowsVariable), "3300000")
		m.deployWith("1", "backup: postgres")
		b.Log(m.sql("postgres", `CREATE TABLE visits (event bigint); CREATE TABLE events (id bigint PRIMARY KEY, body text);
			INSERT INTO events SELECT n, repeat(md5(n::text), 6) || md5(random()::text) || md5(random()::text) FROM generate_series(1, `+rows+`) n;
			VACUUM ANALYZE; CHECKPOINT; SELECT pg_size_pretty(pg_database_size('postgres'))`))
		m.snapshot("--init")
		home, err := os.MkdirTemp("", "hand")
		require.NoError(b, err)
		// These are PostgreSQL's defaults, which the drill's server has too. With those of the tests, the load would write no WAL.
		defaults := []string{"wal_level=replica", "shared_buffers=128MB"}
		hand, err := postgres.Start(b.Context(), postgres.Options{Dir: home, Fsync: true, Remove: true, Extra: defaults})
		require.NoError(b, err)
		b.Cleanup(func() { require.NoError(b, hand.Stop(context.Background())) })
		onHand := fmt.Sprintf(" -h %s -p %d -U postgres ", hand.Host(), hand.Port())

		figures := map[string][]float64{}
		measure := func(name string, f func()) {
			m.sh("sync")
			took, p99 := latencyDuring(b, m.url("postgres:first", "postgres"), f)
			figures[name+"-s"], figures[name+"-p99-ms"] = append(figures[name+"-s"], took.Seconds()), append(figures[name+"-p99-ms"], p99.Seconds()*1000)
		}
		for range 3 {
			measure("idle", func() { <-time.After(5 * time.Second) })
			measure("drill", func() { m.run("env", "backup", production, "--drill") })
			measure("by-hand", func() {
				m.restic("restore latest --no-lock --quiet --target by-hand")
				m.sh("createdb" + onHand + "by_hand; pg_restore" + onHand + "-d by_hand --single-transaction by-hand/volumes/dumps/db.dump")
			})
			require.Equal(b, rows+"\n", m.sh("psql"+onHand+"-Atc 'SELECT count(*) FROM events' by_hand; dropdb"+onHand+"by_hand; rm -r by-hand"))
		}
		delete(figures, "idle-s")
		median := func(name string) float64 { return slices.Sorted(slices.Values(figures[name]))[1] }
		for name := range figures {
			b.ReportMetric(median(name), name)
		}
		b.ReportMetric(median("drill-s")/median("by-hand-s"), "drill-x-by-hand")
		b.Log("each round: ", figures)
	}, runtimes.Podman)
}
