// This file measures whether a job costs more when many finished ones are stored.

package peers

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

// historySQL inserts $1 finished jobs. Like real jobs, each has a lease, a dispatch and three events,
// and there is one run per 1,000 jobs. Their ids sort before those of new rows.
var historySQL = []string{
	`INSERT INTO forge.runs (id, name, request_digest) SELECT lpad(i::text, 26, '0'), 'old', sha256('') FROM generate_series(0, ($1::int - 1) / 1000) i`,
	`INSERT INTO forge.jobs (id, run_id, name, steps, timeout_ms, state, attempt, finished_at)
	 SELECT lpad(i::text, 26, '0'), lpad((i / 1000)::text, 26, '0'), 'job-' || i % 1000, '[{"name":"run","argv":["true"]}]', 1000, 'succeeded', 1, now()
	   FROM generate_series(0, $1::int - 1) i`,
	`INSERT INTO forge.leases (id, job_id, attempt, agent_id, epoch, generation, expires_at, state, accepted_at, outcome, exit_code, log_final, ended_at)
	 SELECT lpad(to_hex(i), 32, '0')::uuid, lpad(i::text, 26, '0'), 1, 'bare-000', 0, 0, now(), 'done', now(), 'succeeded', 0, true, now()
	   FROM generate_series(0, $1::int - 1) i`,
	`INSERT INTO forge.dispatch (lease_id, agent_id, epoch, generation, state, delivered_at)
	 SELECT lpad(to_hex(i), 32, '0')::uuid, 'bare-000', 0, 0, 'delivered', now() FROM generate_series(0, $1::int - 1) i`,
	`INSERT INTO forge.outbox (kind, run_id, job_id, data)
	 SELECT (ARRAY['job.queued', 'job.leased', 'job.succeeded'])[i % 3 + 1], lpad((i / 3000)::text, 26, '0'), lpad((i / 3)::text, 26, '0'), '{"name":"job","attempt":1}'
	   FROM generate_series(0, 3 * $1::int - 1) i`,
}

func (p *plane) storeHistory(b *testing.B, jobs int) {
	tx, err := p.super.Begin(b.Context())
	require.NoError(b, err)
	_, err = tx.Exec(b.Context(), `SET LOCAL session_replication_role = replica`) // Turn the triggers off for this transaction.
	require.NoError(b, err)
	for _, sql := range historySQL {
		_, err := tx.Exec(b.Context(), sql, jobs)
		require.NoError(b, err)
	}
	require.NoError(b, tx.Commit(b.Context()))
	p.tidy(b)
}

// BenchmarkHistory submits and runs jobs on two databases in turn, which begin with 10,000 and with 1,000,000 finished
// jobs. Nothing is vacuumed by hand between the rounds.
func BenchmarkHistory(b *testing.B) {
	const thousands = 3
	srv := durable(b)
	var sides []*plane
	for i, stored := range []int{10_000, 1_000_000} {
		p := newPlane(b, srv, []string{"young", "old"}[i])
		p.storeHistory(b, stored)
		defer p.bare(b, 2, atOnce/2)()
		sides = append(sides, p)
	}
	_, err := sides[0].super.Exec(b.Context(), `CHECKPOINT`)
	require.NoError(b, err)
	var ratios []float64
	var total [2]cost
	for range 2*rounds - 1 {
		var used [2]float64
		for i, p := range sides {
			before := total[i]
			total[i].add(b, srv, p.super, func() {
				p.insert(b, thousands)
				p.drain(b)
			})
			used[i] = (total[i].server + total[i].client - before.server - before.client).Seconds()
		}
		ratios = append(ratios, used[1]/used[0])
	}
	for i, p := range sides {
		p.allSucceeded(b)
		b.Logf("%s stored: a job costs %s", []string{"10,000", "1,000,000"}[i], total[i].perJob(len(ratios)*thousands*1000))
	}
	slices.Sort(ratios)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(ratios[len(ratios)/2], "x-cost")
}
