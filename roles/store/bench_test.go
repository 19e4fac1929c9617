// These benchmarks measure the overhead of a fenced write, and how long writers with an old epoch delay a role's new owner. They run with fsync on.

package store

import (
	"context"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/testkit/postgres"
)

// benchTables creates two lease tables that differ only in fencing. The fenced one has the guard trigger, and takes its
// epoch from the fence.
const benchTables = `
	CREATE TABLE lease_fenced (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, job text NOT NULL, agent text NOT NULL,
		epoch bigint NOT NULL DEFAULT coordination.fenced_epoch(), generation bigint NOT NULL DEFAULT coordination.fenced_generation(),
		state text NOT NULL DEFAULT 'active', expires_at timestamptz NOT NULL);
	CREATE TABLE lease_plain (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, job text NOT NULL, agent text NOT NULL,
		epoch bigint NOT NULL DEFAULT 1, generation bigint NOT NULL DEFAULT 1,
		state text NOT NULL DEFAULT 'active', expires_at timestamptz NOT NULL);
	CREATE INDEX ON lease_fenced (job) WHERE state = 'active';
	CREATE INDEX ON lease_plain (job) WHERE state = 'active';
	CREATE TRIGGER guard BEFORE INSERT OR UPDATE OF job, agent, epoch, generation ON lease_fenced FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('1');
	GRANT SELECT, INSERT ON lease_fenced, lease_plain TO forgeyard_app;`

// durable returns a store on a dedicated server with fsync on.
func durable(b *testing.B, conns int) *Store {
	b.Helper()
	dir, err := os.MkdirTemp("/tmp", "fypgbench")
	require.NoError(b, err)
	srv, err := postgres.Start(b.Context(), postgres.Options{Dir: dir, Fsync: true, Remove: true, Extra: []string{"max_wal_size=4GB"}})
	require.NoError(b, err)
	b.Cleanup(func() { require.NoError(b, srv.Stop(context.Background())) })
	require.NoError(b, srv.Bootstrap(b.Context(), "forgeyard"))
	s, err := Open(b.Context(), Config{
		Owner: srv.DSN("forgeyard_owner", "forgeyard"), App: srv.DSN("forgeyard_app", "forgeyard"),
		Cluster: cluster.NewClusterID(), FencedConns: conns, Timeout: 30 * time.Second,
	})
	require.NoError(b, err)
	b.Cleanup(s.Close)
	require.NoError(b, s.Migrate(b.Context()))
	_, err = session(b, srv.DSN(postgres.Superuser, "forgeyard")).Exec(b.Context(), benchTables+work)
	require.NoError(b, err)
	return s
}

// lease returns a batch that inserts job leases as the scheduler does. The fenced variant reads its epoch once, and not for each row.
func lease(table string, jobs []string) func(*pgx.Batch) {
	columns, values := "", ""
	if table == "lease_fenced" {
		columns, values = ", epoch, generation", ", (SELECT coordination.fenced_epoch()), (SELECT coordination.fenced_generation())"
	}
	sql := "INSERT INTO " + table + " (job, agent, expires_at" + columns + ") SELECT j, 'agent', coordination.clock() + interval '60 seconds'" + values + " FROM unnest($1::text[]) AS j"
	return func(b *pgx.Batch) { b.Queue(sql, jobs) }
}

// throughput runs write on conns goroutines for a while and returns writes per second.
func throughput(b *testing.B, conns int, write func() error) float64 {
	b.Helper()
	const span = 50 * time.Millisecond // Keep each measurement short, so that both variants in a round see the same machine load.
	var done atomic.Int64
	var group sync.WaitGroup
	start := time.Now()
	for range conns {
		group.Go(func() {
			for time.Since(start) < span {
				if err := write(); err != nil {
					b.Error(err)
					return
				}
				done.Add(1)
			}
		})
	}
	group.Wait()
	return float64(done.Load()) / time.Since(start).Seconds()
}

// BenchmarkFencedWrite compares a fenced lease statement with the same statement unfenced. The rounds are interleaved, so that
// noise affects both equally. The geometric mean of the ratios should be at least 0.95, and no ratio should be below 0.85.
func BenchmarkFencedWrite(b *testing.B) {
	const rounds = 33
	s := durable(b, 32)
	require.NoError(b, s.raise(b.Context(), at(1, "a")))
	var out strings.Builder
	table := tabwriter.NewWriter(&out, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(table, "batch\tconns\tfenced leases/s\tunfenced leases/s\tratio\tspread\t")
	for b.Loop() {
		var logs float64
		least := math.Inf(1)
		cells := 0
		for _, batch := range []int{1, 16, 100} {
			jobs := make([]string, batch)
			for i := range jobs {
				jobs[i] = fmt.Sprintf("job-%d", i)
			}
			for _, conns := range []int{1, 8, 32} {
				fenced := func() error {
					return s.sendFenced(b.Context(), s.fenced, at(1, "a"), still, lease("lease_fenced", jobs))
				}
				plain := func() error {
					q := &pgx.Batch{}
					lease("lease_plain", jobs)(q)
					return s.use(b.Context(), s.fenced, func(ctx context.Context, c *pgx.Conn) error { return send(ctx, c, q) })
				}
				throughput(b, conns, fenced) // Warm up, to open the connections and prepare the statements.
				throughput(b, conns, plain)
				var f, p, ratios []float64
				for r := range rounds {
					x, y := fenced, plain
					if r%2 == 1 {
						x, y = plain, fenced
					}
					first, second := throughput(b, conns, x), throughput(b, conns, y)
					if r%2 == 1 {
						first, second = second, first
					}
					f, p, ratios = append(f, first), append(p, second), append(ratios, first/second)
				}
				ratio := quantile(ratios, 0.5)
				logs, least, cells = logs+math.Log(ratio), min(least, ratio), cells+1
				fmt.Fprintf(table, "%d\t%d\t%.0f\t%.0f\t%.3f\t%.2f..%.2f\t\n", batch, conns,
					quantile(f, 0.5)*float64(batch), quantile(p, 0.5)*float64(batch), ratio, quantile(ratios, 0.1), quantile(ratios, 0.9))
			}
		}
		b.ReportMetric(math.Exp(logs/float64(cells)), "ratio-geomean")
		b.ReportMetric(least, "ratio-min")
	}
	require.NoError(b, table.Flush())
	b.Logf("fsync on, median of %d interleaved rounds\n%s", rounds, out.String())
}

func quantile(v []float64, q float64) float64 {
	v = slices.Sorted(slices.Values(v))
	return v[min(int(q*float64(len(v))), len(v)-1)]
}

// BenchmarkRaise measures how long it takes to raise the fence to a new epoch while writers of the old epoch write as
// fast as they can. The goal is a p99 of at most 25 ms with 8 writers, and 150 ms with 32.
func BenchmarkRaise(b *testing.B) {
	for _, n := range []int{8, 32} {
		b.Run(fmt.Sprintf("writers=%d", n), func(b *testing.B) {
			const trials = 500
			s := durable(b, n)
			require.NoError(b, s.raise(b.Context(), at(1, "a")))
			var epoch, wrote atomic.Int64
			epoch.Store(1)
			ctx, cancel := context.WithCancel(b.Context())
			var group sync.WaitGroup
			for range n {
				group.Go(func() {
					for ctx.Err() == nil {
						if s.sendFenced(ctx, s.fenced, at(epoch.Load(), "a"), still, insert("x")) == nil {
							wrote.Add(1)
						}
					}
				})
			}
			var took []float64
			for b.Loop() {
				for range trials {
					mark := wrote.Load()
					require.Eventually(b, func() bool { return wrote.Load() > mark+int64(2*n) }, waitBound, time.Millisecond)
					start := time.Now()
					require.NoError(b, s.raise(b.Context(), at(epoch.Load()+1, "a")))
					took = append(took, time.Since(start).Seconds()*1000)
					epoch.Add(1)
				}
			}
			cancel()
			group.Wait()
			b.ReportMetric(quantile(took, 0.5), "p50-ms")
			b.ReportMetric(quantile(took, 0.99), "p99-ms")
			b.ReportMetric(quantile(took, 1), "max-ms")
		})
	}
}
