// This file deletes old rows, in limited batches with pauses in between.

package scheduler

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/forgeyard/forgeyard/cluster"
)

// Retention says how long finished rows are kept, and how fast they are deleted. Zero values take the defaults.
type Retention struct {
	// Runs is how long a run is kept after its last job has finished, with its jobs, leases, logs and artifacts. The
	// default is 30 days.
	Runs time.Duration
	// Logs is how long the logs of a finished run are kept. It defaults to Runs, which is also its maximum.
	Logs time.Duration
	// Artifacts is how long the artifacts of a finished run are kept. It defaults to Runs, which is also its maximum.
	Artifacts time.Duration
	// Dispatch is the retention period of dispatches (requests to send a lease to its agent), counted from
	// their delivery or cancellation. Those of active leases are always kept. The default is 1 hour.
	Dispatch time.Duration
	// Outbox is how long events are kept. The default is 3 days.
	Outbox time.Duration
	// Facts is how long to remember that a cluster event was emitted, so that it is not emitted again. The
	// time counts from when the event disappears from the Raft state. The default is 30 days.
	Facts time.Duration
	// Garbage is how long the reports of garbage collection are kept. The latest one is never deleted. The default is
	// 30 days.
	Garbage time.Duration
	// Every is the time between two passes. The default is 1 minute.
	Every time.Duration
	// Pause is the delay between two batches of deletions within one retention pass. The default is 200 ms.
	Pause time.Duration
	// Batch is the maximum number of rows that one transaction deletes from a table, except that the jobs of one run
	// are always deleted together. The default is 1000.
	Batch int
}

func (r Retention) withDefaults() Retention {
	const day = 24 * time.Hour
	for _, d := range []struct {
		v *time.Duration
		d time.Duration
	}{
		{&r.Runs, 30 * day}, {&r.Dispatch, time.Hour}, {&r.Outbox, 3 * day}, {&r.Facts, 30 * day}, {&r.Garbage, 30 * day},
		{&r.Every, time.Minute}, {&r.Pause, 200 * time.Millisecond},
	} {
		if *d.v <= 0 {
			*d.v = d.d
		}
	}
	if r.Logs <= 0 || r.Logs > r.Runs {
		r.Logs = r.Runs
	}
	if r.Artifacts <= 0 || r.Artifacts > r.Runs {
		r.Artifacts = r.Runs
	}
	if r.Batch <= 0 {
		r.Batch = 1000
	}
	return r
}

// removed counts the deleted rows of each table.
type removed struct {
	Runs      int64 `json:"runs"`
	Jobs      int64 `json:"jobs"`
	Leases    int64 `json:"leases"`
	Dispatch  int64 `json:"dispatch"`
	Outbox    int64 `json:"outbox"`
	LogChunks int64 `json:"log_chunks"`
	Artifacts int64 `json:"artifacts"`
	Facts     int64 `json:"events"`
	Garbage   int64 `json:"collections"`
}

// scanBatches limits how many batches of rows one retention pass scans in search of rows to delete.
// The scan sees the oldest rows first, because run IDs and lease IDs increase over time.
const scanBatches = 20

// oldestSQL returns a subquery that selects a table's oldest rows as candidates for deletion. `key` must
// be the first column in `order`, and `last` must be greater than every value of that column. The subquery
// stops after a hundred rows that are too recent to delete, so that its cost does not grow with the table.
func oldestSQL(table, key, order, columns, at, last string) string {
	return fmt.Sprintf(`(SELECT %[4]s FROM forge.%[1]s WHERE %[2]s <= coalesce((
      SELECT %[2]s FROM (SELECT %[2]s, %[5]s FROM forge.%[1]s ORDER BY %[3]s LIMIT $3::bigint) head
       WHERE %[5]s >= coordination.clock() - $1::interval OFFSET 100 LIMIT 1), '%[6]s') ORDER BY %[3]s LIMIT $3::bigint)`, table, key, order, columns, at, last)
}

const (
	lastRun   = "~"
	lastLease = "ffffffff-ffff-ffff-ffff-ffffffffffff"
)

// oldRunsSQL selects whole runs to delete, oldest first. It takes as many as have at most $2 jobs in total, but at
// least one. A run that is unfinished or finished recently keeps all of its rows. Rows that refer to a job are deleted
// before the job.
var oldRunsSQL = `
SELECT id FROM (
  SELECT r.id, row_number() OVER (ORDER BY r.id) AS nth, sum(ended.jobs) OVER (ORDER BY r.id) AS jobs
    FROM (SELECT f.id FROM ` + oldestSQL("runs", "id", "id", "id, submitted_at", "submitted_at", lastRun) + ` f
           WHERE f.submitted_at < coordination.clock() - $1::interval ORDER BY f.id LIMIT $2::bigint) r
   CROSS JOIN LATERAL (
     SELECT count(*) AS jobs, bool_and(coalesce(j.finished_at < coordination.clock() - $1::interval, false)) AS old
       FROM forge.jobs j WHERE j.run_id = r.id) ended
   WHERE ended.old IS NOT FALSE) old
 WHERE nth = 1 OR jobs <= $2::bigint`

var oldDispatchSQL = `
DELETE FROM forge.dispatch d USING (
  SELECT o.lease_id FROM ` + oldestSQL("dispatch", "lease_id", "lease_id", "lease_id, state, issued_at", "issued_at", lastLease) + ` o
    JOIN forge.leases l ON l.id = o.lease_id
   WHERE o.state <> 'open' AND o.issued_at < coordination.clock() - $1::interval AND l.state <> 'active'
   ORDER BY o.lease_id LIMIT $2::bigint) old
 WHERE d.lease_id = old.lease_id AND d.state <> 'open'`

// oldOutboxSQL deletes events in the order in which readers see them, so that it leaves no gap.
const oldOutboxSQL = `
DELETE FROM forge.outbox o USING (
  SELECT xid, seq FROM (
    SELECT xid, seq, bool_and(at < coordination.clock() - $1::interval) OVER (ORDER BY xid, seq) AS old
      FROM (SELECT xid, seq, at FROM forge.outbox WHERE xid < pg_snapshot_xmin(pg_current_snapshot()) ORDER BY xid, seq LIMIT $2::bigint) first) e
   WHERE old) old
 WHERE o.xid = old.xid AND o.seq = old.seq`

// oldFactsSQL deletes old records of cluster events. Their age is relative to the newest seen_at, not
// to the current time. The records for the latest known Raft state therefore never expire.
const oldFactsSQL = `
DELETE FROM coordination.events e USING (
  SELECT id FROM coordination.events WHERE seen_at < (SELECT max(seen_at) FROM coordination.events) - $1::interval ORDER BY seen_at LIMIT $2::bigint) old
 WHERE e.id = old.id`

const oldGarbageSQL = `
DELETE FROM forge.collections c USING (
  SELECT at FROM forge.collections WHERE at < (SELECT least(max(at), coordination.clock() - $1::interval) FROM forge.collections)
    ORDER BY at LIMIT $2::bigint) old
 WHERE c.at = old.at`

// oldContentSQL deletes old logs or artifacts, but only of finished runs: an unfinished job may need the outputs of
// another job of its run.
func oldContentSQL(table, part string) string {
	return fmt.Sprintf(`
DELETE FROM forge.%[1]s c USING (
  SELECT o.lease_id, o.%[2]s FROM %[3]s o
    JOIN forge.leases l ON l.id = o.lease_id JOIN forge.jobs j ON j.id = l.job_id
   WHERE o.at < coordination.clock() - $1::interval
     AND NOT EXISTS (SELECT FROM forge.jobs x WHERE x.run_id = j.run_id AND x.finished_at IS NULL)
   ORDER BY o.lease_id LIMIT $2::bigint) old
 WHERE c.lease_id = old.lease_id AND c.%[2]s = old.%[2]s`, table, part, oldestSQL(table, "lease_id", "lease_id, "+part, "lease_id, at, "+part, "at", lastLease))
}

// oldSmallLogsSQL deletes old logs that were small enough to be stored in their lease's output_tail column. It
// examines one page of $2 leases, starting after the ID $3. It returns the ID at which the next page starts, or
// "" once it reaches recent leases. That cursor is needed because the lease rows themselves are not deleted.
const oldSmallLogsSQL = `
WITH page AS MATERIALIZED (
  SELECT id, job_id, leased_at < coordination.clock() - $1::interval AS old FROM forge.leases
   WHERE id > coalesce(nullif($3::text, '')::uuid, '00000000-0000-0000-0000-000000000000') ORDER BY id LIMIT $2::bigint), deleted AS (
  UPDATE forge.leases l SET output_tail = '' FROM page JOIN forge.jobs j ON j.id = page.job_id
   WHERE l.id = page.id AND l.log_bytes > 0 AND l.log_bytes = length(l.output_tail) AND l.ended_at < coordination.clock() - $1::interval
     AND NOT EXISTS (SELECT FROM forge.jobs x WHERE x.run_id = j.run_id AND x.finished_at IS NULL))
SELECT CASE WHEN count(*) = $2::bigint AND bool_or(old) THEN max(id::text COLLATE "C") ELSE '' END FROM page`

// prune is one iteration of the retention loop. It deletes one batch of old rows from each table, and runs again after Pause if a batch was full.
func (s *Scheduler) prune(ctx context.Context, g cluster.RoleGuard) (time.Duration, error) {
	r := s.cfg.Retention
	var runs []string
	var sum removed
	err := s.cfg.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		b.Queue(`SELECT removed FROM forge.retention`).QueryRow(func(row pgx.Row) error { return row.Scan(&sum) })
		b.Queue(oldRunsSQL, r.Runs, r.Batch, scanBatches*r.Batch).Query(func(rows pgx.Rows) (err error) {
			runs, err = pgx.CollectRows(rows, pgx.RowTo[string])
			return err
		})
	})
	if err != nil {
		return 0, fmt.Errorf("find old runs: %w", err)
	}
	var n removed
	var logs, kept int64
	var lease string
	if len(runs) > 0 { // Delete the logs first, because they have by far the most rows.
		chunks := int64(scanBatches * r.Batch)
		err = s.cfg.Store.Fenced(ctx, g, func(b *pgx.Batch) { b.Queue(chunksSQL, runs, chunks).Exec(add(&n.LogChunks)) })
		if err != nil {
			return 0, fmt.Errorf("prune logs: %w", err)
		}
		if n.LogChunks == chunks {
			return r.Pause, s.recordPruned(ctx, g, sum, n, false)
		}
	}
	err = s.cfg.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		if len(runs) > 0 {
			queuePrunedRuns(b, runs, &n)
		}
		b.Queue(oldDispatchSQL, r.Dispatch, r.Batch, scanBatches*r.Batch).Exec(add(&n.Dispatch))
		b.Queue(oldOutboxSQL, r.Outbox, r.Batch).Exec(affected(&n.Outbox))
		b.Queue(oldFactsSQL, r.Facts, r.Batch).Exec(affected(&n.Facts))
		b.Queue(oldGarbageSQL, r.Garbage, r.Batch).Exec(affected(&n.Garbage))
		if r.Logs < r.Runs {
			b.Queue(oldContentSQL("log_chunks", "start"), r.Logs, r.Batch, scanBatches*r.Batch).Exec(affected(&logs))
			b.Queue(oldSmallLogsSQL, r.Logs, r.Batch, *s.pruned.Load()).QueryRow(func(row pgx.Row) error { return row.Scan(&lease) })
		}
		if r.Artifacts < r.Runs {
			b.Queue(oldContentSQL("artifacts", "name"), r.Artifacts, r.Batch, scanBatches*r.Batch).Exec(affected(&kept))
		}
	})
	if err != nil {
		return 0, fmt.Errorf("prune: %w", err)
	}
	s.pruned.Store(&lease)
	full := int64(r.Batch)
	again := len(runs) > 0 || lease != "" || slices.Contains([]int64{n.Dispatch, n.Outbox, n.Facts, n.Garbage, logs, kept}, full)
	n.LogChunks, n.Artifacts = n.LogChunks+logs, n.Artifacts+kept
	if again {
		return r.Pause, s.recordPruned(ctx, g, sum, n, false)
	}
	return r.Every, s.recordPruned(ctx, g, sum, n, true)
}

const chunksSQL = `
DELETE FROM forge.log_chunks c USING (
  SELECT k.lease_id, k.start FROM forge.log_chunks k
    JOIN forge.leases l ON l.id = k.lease_id JOIN forge.jobs j ON j.id = l.job_id
   WHERE j.run_id = ANY ($1) LIMIT $2::bigint) old
 WHERE c.lease_id = old.lease_id AND c.start = old.start`

// queuePrunedRuns adds statements to b that delete the given finished runs and all rows that refer to them.
// The runs were selected in an earlier transaction, which is safe because a finished run gains no new rows.
func queuePrunedRuns(b *pgx.Batch, runs []string, n *removed) {
	const leases = `SELECT l.id FROM forge.leases l JOIN forge.jobs j ON j.id = l.job_id WHERE j.run_id = ANY ($1)`
	b.Queue(`DELETE FROM forge.artifacts WHERE run_id = ANY ($1)`, runs).Exec(affected(&n.Artifacts))
	b.Queue(`DELETE FROM forge.dispatch WHERE lease_id IN (`+leases+`)`, runs).Exec(add(&n.Dispatch))
	b.Queue(`DELETE FROM forge.leases WHERE id IN (`+leases+`)`, runs).Exec(affected(&n.Leases))
	b.Queue(`DELETE FROM forge.jobs WHERE run_id = ANY ($1)`, runs).Exec(affected(&n.Jobs))
	b.Queue(`DELETE FROM forge.runs WHERE id = ANY ($1)`, runs).Exec(affected(&n.Runs))
}

func add(sum *int64) func(pgconn.CommandTag) error {
	return func(tag pgconn.CommandTag) error {
		*sum += tag.RowsAffected()
		return nil
	}
}

// recordPruned adds the numbers of deleted rows to the stored totals, which every daemon reports in the status of garbage collection.
func (s *Scheduler) recordPruned(ctx context.Context, g cluster.RoleGuard, sum, n removed, done bool) error {
	for _, c := range []struct {
		sum   *int64
		n     int64
		table string
	}{
		{&sum.Runs, n.Runs, "runs"}, {&sum.Jobs, n.Jobs, "jobs"}, {&sum.Leases, n.Leases, "leases"},
		{&sum.Dispatch, n.Dispatch, "dispatch"}, {&sum.Outbox, n.Outbox, "outbox"},
		{&sum.LogChunks, n.LogChunks, "log_chunks"}, {&sum.Artifacts, n.Artifacts, "artifacts"},
		{&sum.Facts, n.Facts, "events"}, {&sum.Garbage, n.Garbage, "collections"},
	} {
		*c.sum += c.n
		s.meter.pruned.WithLabelValues(c.table).Add(float64(c.n))
	}
	err := s.cfg.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		b.Queue(`UPDATE forge.retention SET removed = $1::jsonb, passed_at = CASE WHEN $2 THEN coordination.clock() ELSE passed_at END`, sum, done)
	})
	if err != nil {
		return fmt.Errorf("record what was pruned: %w", err)
	}
	return nil
}
