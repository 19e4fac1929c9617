// This file moves jobs that have no lease to the states queued, skipped and cancelled.

package scheduler

import (
	"github.com/jackc/pgx/v5"
)

// readySQL queues the jobs whose dependencies have all succeeded, and dueSQL queues those whose retry backoff has
// elapsed. Neither waits for a lock, so they can share a transaction with leaseSQL.
const readySQL = `
UPDATE forge.jobs j SET state = 'queued', queued_at = coordination.clock()
 WHERE j.state IS NOT DISTINCT FROM 'blocked' AND j.id = ANY (ARRAY(
  SELECT id FROM forge.jobs WHERE state = 'blocked' AND unmet = 0 AND cancel_requested_at IS NULL AND condition IS DISTINCT FROM 'failure'
   ORDER BY id LIMIT $1 FOR UPDATE SKIP LOCKED))`

const dueSQL = `
UPDATE forge.jobs j SET state = 'queued', queued_at = coordination.clock(), not_before = NULL
 WHERE j.state IS NOT DISTINCT FROM 'backoff' AND j.id = ANY (ARRAY(
  SELECT id FROM forge.jobs
   WHERE state = 'backoff' AND not_before <= (SELECT coordination.clock()) AND cancel_requested_at IS NULL
   ORDER BY not_before LIMIT $1 FOR UPDATE SKIP LOCKED))`

func (s *Scheduler) queueReady(b *pgx.Batch) {
	b.Queue(readySQL, s.cfg.BatchSize)
	b.Queue(dueSQL, s.cfg.BatchSize)
}

// dependentsSQL adds CTEs that try to lock the dependents of jobs, without waiting. Its input is the CTE "cause",
// which holds locked jobs that may finish without success. Its output is the CTE "free", the subset whose dependents
// are now all locked. A job and its dependents must be updated in one statement, so the other jobs are left for a
// later round. Since it never waits for a job's lock, the scheduler's periodic cleanup cannot deadlock on one.
const dependentsSQL = `, hit AS MATERIALIZED (
  SELECT c.id AS cause, d.id FROM cause c JOIN forge.jobs d ON d.run_id = c.run_id AND c.name = ANY (d.needs)
   WHERE c.needed AND d.state = 'blocked' AND d.unmet >= 0 AND d.reuses IS NULL AND d.cancel_requested_at IS NULL), held AS MATERIALIZED (
  SELECT d.id FROM forge.jobs d
    WHERE d.id IN (SELECT id FROM hit) AND d.state IS NOT DISTINCT FROM 'blocked' FOR NO KEY UPDATE SKIP LOCKED), free AS MATERIALIZED (
  SELECT c.id FROM cause c
   WHERE NOT EXISTS (SELECT FROM hit LEFT JOIN held ON held.id = hit.id WHERE hit.cause = c.id AND held.id IS NULL))`

// updateDependentsSQL is a CTE that updates the jobs which depend on jobs that have just finished. If a dependency did not succeed, it
// sets unmet = -1, so that the dependent job never runs. That does not apply if the dependency may fail, or if the dependent job has a
// condition. The query must first define dependentsSQL and a CTE "ended", which gives the new state of each job in the CTE "free".
const updateDependentsSQL = `, doomed AS (
  UPDATE forge.jobs d SET unmet = CASE WHEN d.unmet < 0 OR NOT h.ok AND d.condition IS NULL THEN -1 ELSE d.unmet - h.n END
    FROM (SELECT hit.id, count(*)::integer AS n, bool_and(ended.state = 'succeeded' OR ended.state = 'failed' AND ended.allow_failure) AS ok
            FROM hit JOIN ended ON ended.id = hit.cause WHERE ended.state <> 'queued' GROUP BY hit.id) h
   WHERE d.id = h.id AND d.state IS NOT DISTINCT FROM 'blocked')`

// cancelSQL finishes the jobs that have no lease and whose cancellation was requested. Their dependents are marked to
// be skipped, unless they are being cancelled too.
const cancelSQL = `
WITH cause AS MATERIALIZED (
  SELECT id, run_id, name, needed FROM forge.jobs
   WHERE cancel_requested_at IS NOT NULL AND finished_at IS NULL AND state <> 'leased'
   ORDER BY id LIMIT $1 FOR UPDATE SKIP LOCKED)` + dependentsSQL + `, ended AS (
  UPDATE forge.jobs j SET state = 'cancelled', finished_at = coordination.clock(), not_before = NULL,
         reason = CASE WHEN j.reason = '' THEN 'cancelled before it was leased' ELSE j.reason END
    FROM free WHERE j.id = free.id AND j.state IN ('blocked', 'queued', 'backoff')
  RETURNING j.id, j.state, j.allow_failure)` + updateDependentsSQL + `
SELECT count(*) FROM ended`

// skipSQL skips each job that has a dependency that can no longer succeed. It marks that job's own
// dependents to be skipped next, so each execution advances one level in the dependency graph.
const skipSQL = `
WITH cause AS MATERIALIZED (
  SELECT id, run_id, name, needed FROM forge.jobs WHERE state = 'blocked' AND unmet < 0 AND cancel_requested_at IS NULL
   ORDER BY id LIMIT $1 FOR UPDATE SKIP LOCKED)` + dependentsSQL + `, ended AS (
  UPDATE forge.jobs j SET state = 'skipped', finished_at = coordination.clock(),
         reason = coalesce(CASE j.condition WHEN 'failure' THEN 'it runs only after a failure' END,
           (SELECT 'needs ' || n.name || ', which is ' || n.state FROM forge.jobs n
            WHERE n.run_id = j.run_id AND n.name = ANY (j.needs) AND (n.state IN ('cancelled', 'skipped') OR n.state = 'failed' AND NOT n.allow_failure)
            ORDER BY n.seq LIMIT 1),
           'needs a job that did not succeed')
    FROM free WHERE j.id = free.id AND j.state = 'blocked'
  RETURNING j.id, j.state, j.allow_failure)` + updateDependentsSQL + `
SELECT count(*) FROM ended`

// queueSettled adds cancelSQL and skipSQL to the batch, and counts the jobs that they finish.
func (s *Scheduler) queueSettled(b *pgx.Batch, cancelled, skipped *int64) {
	b.Queue(cancelSQL, s.cfg.BatchSize).QueryRow(func(row pgx.Row) error { return row.Scan(cancelled) })
	b.Queue(skipSQL, s.cfg.BatchSize).QueryRow(func(row pgx.Row) error { return row.Scan(skipped) })
}
