// This file benchmarks leasing and the start of a new epoch.

package scheduler

import (
	"fmt"
	"math"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/store"
)

// backlog stores n queued jobs, 1,000 for each run, spread over queues and label sets. The database generates the rows itself, so millions take only
// seconds.
func (p *plane) backlog(n, queues, kinds int) {
	p.Helper()
	p.exec(`INSERT INTO forge.runs (id, name, request_digest, queue)
		SELECT 'R' || lpad(i::text, 25, '0'), 'run', decode(repeat('00', 32), 'hex'), 'queue-' || (i % $2) FROM generate_series(0, ($1::int - 1) / 1000) i`, n, queues)
	p.exec(`ALTER TABLE forge.jobs DISABLE TRIGGER jobs_born`)
	p.exec(`INSERT INTO forge.jobs (id, run_id, name, steps, timeout_ms, queue, labels)
		SELECT 'J' || lpad(i::text, 25, '0'), 'R' || lpad((i / 1000)::text, 25, '0'), 'job-' || i, '[{"name":"s","argv":["true"]}]', 1000,
		       'queue-' || (i / 1000 % $2), CASE WHEN i % $3 = 0 THEN '{}'::text[] ELSE ARRAY['kind-' || (i % $3)] END
		  FROM generate_series(0, $1::int - 1) i`, n, queues, kinds)
	p.exec(`ALTER TABLE forge.jobs ENABLE TRIGGER jobs_born`)
}

// BenchmarkFencedLease measures the cost of the fence. It alternately creates a batch of leases in a database with the fence, and in one without.
// PostgreSQL runs without fsync, so that disk latency does not hide the difference. Completing the leased jobs between batches is not timed.
func BenchmarkFencedLease(b *testing.B) {
	const rounds = 101
	var logs float64
	least, sizes := math.Inf(1), []int{1, 16, 100}
	for _, size := range sizes {
		fenced, plain := newPlane(b, Config{BatchSize: size}), newPlane(b, Config{})
		plain.removeFence()
		plain.Scheduler = New(Config{Store: unfenced{plain}, BatchSize: size})
		sides, guards := []*plane{fenced, plain}, []cluster.RoleGuard{fenced.lead(), {}}
		for _, p := range sides {
			p.agent("agent", 1024)
			p.backlog(size*rounds, 4, 1)
			p.exec(`ANALYZE forge.jobs`)
		}
		var ratios []float64
		for round := range rounds {
			var took [2]time.Duration
			for _, i := range []int{round % 2, 1 - round%2} {
				began := time.Now()
				require.Equal(b, size, sides[i].batch(guards[i]))
				took[i] = time.Since(began)
				sides[i].completeAll()
			}
			ratios = append(ratios, took[1].Seconds()/took[0].Seconds())
		}
		slices.Sort(ratios)
		ratio := ratios[rounds/2]
		b.Logf("batches of %d: %.2f of the speed without a fence", size, ratio)
		logs, least = logs+math.Log(ratio), min(least, ratio)
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(math.Exp(logs/float64(len(sizes))), "ratio-geomean")
	b.ReportMetric(least, "ratio-min")
}

func (p *plane) completeAll() {
	p.exec(`WITH ended AS (UPDATE forge.leases SET state = 'done', outcome = 'succeeded', ended_at = now() WHERE state = 'active' RETURNING job_id)
		UPDATE forge.jobs j SET state = 'succeeded', finished_at = now() FROM ended WHERE j.id = ended.job_id`)
}

// BenchmarkReconcile measures a new leader's reconciliation and first batch with a long queue. The MiB metric is the
// growth of the heap.
func BenchmarkReconcile(b *testing.B) {
	for _, n := range []int{100_000, 1_000_000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			p := newPlane(b, Config{})
			for i := range 20 {
				p.agent(fmt.Sprintf("agent-%02d", i), 1024)
			}
			p.backlog(n, 10, 10)
			var grown, first float64
			b.ResetTimer()
			for range b.N {
				b.StopTimer()
				p.exec(`UPDATE forge.agents SET last_seen = coordination.clock()`)
				g := p.lead()
				before := heapMiB()
				b.StartTimer()
				_, err := p.Recover(b.Context(), g)
				b.StopTimer()
				require.NoError(b, err)
				grown = max(grown, heapMiB()-before)
				began := time.Now()
				require.Equal(b, 256, p.batch(g))
				first += time.Since(began).Seconds()
				b.StartTimer()
			}
			b.ReportMetric(grown, "MiB")
			b.ReportMetric(1000*first/float64(b.N), "ms/first-batch")
		})
	}
}

func heapMiB() float64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc) / (1 << 20)
}

// BenchmarkFirstTransaction measures the time from recording a new scheduler's epoch in the database to its first job leases. It alternates between sessions
// that have prepared the statements and sessions that have not.
func BenchmarkFirstTransaction(b *testing.B) {
	const rounds, batch = 15, 32
	p := newPlane(b, Config{})
	p.agent("agent", rounds*batch*2)
	p.backlog(rounds*batch*2, 10, 1)
	for range b.N {
		took := map[bool][]float64{}
		for i := range 2 * rounds {
			warm := i%2 == 0
			cfg := store.Config{App: p.database.App, Direct: p.database.Direct, Cluster: p.backend.Self().Cluster, Name: "first"}
			if warm {
				cfg.Warm = Statements()
			}
			st, err := store.Open(b.Context(), cfg)
			require.NoError(b, err)
			s := New(Config{Store: st, BatchSize: batch})
			<-time.After(time.Second) // Give the store time to open its sessions in the background.
			p.exec(`UPDATE forge.agents SET last_seen = coordination.clock()`)
			g := p.lead()
			began := time.Now()
			_, err = s.Recover(b.Context(), g)
			require.NoError(b, err)
			n, err := s.LeaseBatch(b.Context(), g)
			took[warm] = append(took[warm], 1000*time.Since(began).Seconds())
			require.NoError(b, err)
			require.Equal(b, batch, n, "round %d", i)
			st.Close()
		}
		slices.Sort(took[true])
		slices.Sort(took[false])
		b.ReportMetric(0, "ns/op")
		b.ReportMetric(took[false][rounds/2], "ms-cold")
		b.ReportMetric(took[true][rounds/2], "ms-warm")
		b.ReportMetric(took[true][rounds/2]/took[false][rounds/2], "warm/cold")
	}
}
