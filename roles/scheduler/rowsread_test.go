// This file tests that periodic work does not read more rows as finished jobs accumulate.

package scheduler

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/store"
)

// countingStore adds up the rows and index entries that its fenced transactions read.
type countingStore struct {
	*store.Store
	read int64
}

func (c *countingStore) Fenced(ctx context.Context, g cluster.RoleGuard, fill func(*pgx.Batch)) error {
	const sql = `SELECT sum(pg_stat_get_xact_tuples_returned(oid))::bigint FROM pg_class WHERE relnamespace = 'forge'::regnamespace`
	var before, after int64
	err := c.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		b.Queue(sql).QueryRow(func(row pgx.Row) error { return row.Scan(&before) })
		fill(b)
		b.Queue(sql).QueryRow(func(row pgx.Row) error { return row.Scan(&after) })
	})
	c.read += after - before
	return err
}

func TestPeriodicQueriesDoNotScanFinishedJobs(t *testing.T) {
	const jobs = 5000
	p := newPlane(t, Config{BatchSize: 1000})
	p.exec(`ALTER TABLE forge.leases SET (autovacuum_enabled = off)`)
	p.agent("a", 1000)
	p.backlog(jobs, 1, 1)
	g := p.lead()
	for range jobs / 1000 {
		require.Equal(t, 1000, p.batch(g))
		p.exec(`UPDATE forge.dispatch SET state = 'delivered', delivered_at = now() WHERE state = 'open'`)
		p.completeAll()
	}
	counted := &countingStore{Store: p.store}
	s := New(Config{Store: counted})
	for name, step := range map[string]func(context.Context, cluster.RoleGuard) (time.Duration, error){"upkeep": s.upkeepStep, "survey": s.survey, "retention": s.prune} {
		// Retry, because retention's first pass over the events also reads the index entries of deleted rows. PostgreSQL marks those entries so that later
		// passes skip them, but only once no other session's snapshot can see them.
		require.Eventually(t, func() bool {
			counted.read = 0
			_, err := step(t.Context(), g)
			return err == nil && counted.read < jobs/3
		}, 20*time.Second, 50*time.Millisecond, "%s reads the finished jobs each time", name)
	}
}
