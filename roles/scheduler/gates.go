// This file handles the gates, which are conditions other than its dependencies that hold a job back: concurrency
// groups, results that a rerun reuses, and jobs that run only after a failure.
//
// Like those of housekeeping, these statements skip locked rows and retry them in a later round.

package scheduler

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
)

// gatedSQL is an SQL condition that tells the scheduler whether it needs to run the other statements in this file. It is true
// if a run uses a concurrency group or reuses earlier results, or if a blocked job is meant to run only after a failure.
const gatedSQL = `(EXISTS (SELECT FROM forge.gated_runs) OR EXISTS (SELECT FROM forge.jobs WHERE state = 'blocked' AND unmet = 0 AND condition = 'failure'))`

// leaveGateSQL removes finished runs from gated_runs, the table of runs that are in a concurrency group or reuse
// results. Even a cancelled run blocks the others in its group until its last job has finished.
const leaveGateSQL = `
DELETE FROM forge.gated_runs g WHERE (SELECT j.id FROM forge.jobs j WHERE j.run_id = g.run_id AND j.finished_at IS NULL LIMIT 1) IS NULL`

// supersededSQL lists the runs that must be cancelled because a later run of their concurrency group replaces them.
const supersededSQL = `
WITH superseded AS MATERIALIZED (
  SELECT g.run_id, n.run_id AS newer FROM forge.gated_runs g
    JOIN (SELECT DISTINCT ON (group_key) group_key, seq, run_id FROM forge.gated_runs WHERE cancels ORDER BY group_key, seq DESC) n
      ON n.group_key = g.group_key AND n.seq > g.seq)`

const supersedeJobsSQL = supersededSQL + `, due AS (
  SELECT j.id, s.newer FROM superseded s CROSS JOIN LATERAL (
    SELECT id FROM forge.jobs WHERE run_id = s.run_id AND finished_at IS NULL AND cancel_requested_at IS NULL FOR NO KEY UPDATE SKIP LOCKED) j)
UPDATE forge.jobs j SET cancel_requested_at = coordination.clock(), reason = 'superseded by run ' || due.newer || ' of its concurrency group'
  FROM due WHERE j.id = due.id`

// supersedeLeasesSQL cancels the leases of superseded runs. As when a client cancels a run, a lease that no agent has
// accepted expires immediately.
const supersedeLeasesSQL = supersededSQL + `, due AS (
  SELECT l.id FROM superseded s JOIN forge.jobs j ON j.run_id = s.run_id JOIN forge.leases l ON l.job_id = j.id AND l.state = 'active'
   WHERE j.cancel_requested_at IS NOT NULL AND l.cancel_requested_at IS NULL FOR NO KEY UPDATE OF l SKIP LOCKED)
UPDATE forge.leases l SET cancel_requested_at = coordination.clock(),
       expires_at = CASE WHEN l.accepted_at IS NULL THEN least(l.expires_at, coordination.clock()) ELSE l.expires_at END
  FROM due WHERE l.id = due.id`

// giveTurnSQL marks, in each concurrency group, the run that may execute next. The mark must be stored because
// submissions can commit out of order. A group's first row is therefore not always the run that is already executing.
const giveTurnSQL = `
UPDATE forge.gated_runs g SET has_turn = true
  FROM (SELECT DISTINCT ON (group_key) run_id, has_turn FROM forge.gated_runs WHERE group_key IS NOT NULL ORDER BY group_key, has_turn DESC, seq) first
 WHERE g.run_id = first.run_id AND NOT first.has_turn`

const releaseSQL = `
WITH due AS (
  SELECT j.id FROM forge.gated_runs g CROSS JOIN LATERAL (
    SELECT id FROM forge.jobs WHERE run_id = g.run_id AND state = 'blocked' AND held FOR NO KEY UPDATE SKIP LOCKED) j
   WHERE g.has_turn)
UPDATE forge.jobs j SET held = false, unmet = CASE WHEN j.unmet < 0 THEN j.unmet ELSE j.unmet - 1 END FROM due WHERE j.id = due.id`

// reuseSQL completes those jobs of a rerun that reuse a result from the earlier run. Each gets the earlier job's state and a copy of its last
// lease, including the log and the outputs. It then looks like any other job, and survives the deletion of the earlier run. The copied lease's id
// sorts next to the original's, because retention expects ids to reflect a row's age. If one of the outputs has since been deleted, the job fails.
const reuseSQL = `
WITH cause AS MATERIALIZED (
  SELECT j.* FROM forge.gated_runs g CROSS JOIN LATERAL (
    SELECT id, run_id, name, needed, reuses FROM forge.jobs
     WHERE run_id = g.run_id AND state = 'blocked' AND reuses IS NOT NULL AND cancel_requested_at IS NULL
     ORDER BY id LIMIT $1 FOR UPDATE SKIP LOCKED) j LIMIT $1)` + dependentsSQL + `, earlier AS MATERIALIZED (
  SELECT c.id, c.run_id, o.state, o.reason, l.id AS lease,
         encode(overlay(uuid_send(l.id) PLACING substr(uuid_send(gen_random_uuid()), 10) FROM 10), 'hex')::uuid AS copy,
         o.finished_at IS NULL OR o.state = 'succeeded' AND jsonb_array_length(o.outputs) > (SELECT count(*) FROM forge.artifacts WHERE lease_id = l.id) AS gone
    FROM cause c JOIN free USING (id) LEFT JOIN forge.jobs o ON o.run_id = c.reuses AND o.name = c.name
    LEFT JOIN forge.leases l ON l.job_id = o.id AND l.attempt = o.attempt), lease AS (
  INSERT INTO forge.leases (id, job_id, attempt, agent_id, epoch, generation, leased_at, expires_at, state, accepted_at, outcome, exit_code,
                            duration_ms, output_tail, log_bytes, log_final, reason, ended_at)
  SELECT e.copy, e.id, 1, l.agent_id, l.epoch, l.generation, l.leased_at, l.expires_at, l.state, l.accepted_at, l.outcome, l.exit_code,
         l.duration_ms, l.output_tail, l.log_bytes, true, l.reason, l.ended_at
    FROM earlier e JOIN forge.leases l ON l.id = e.lease WHERE NOT e.gone), log AS (
  INSERT INTO forge.log_chunks (lease_id, start, length, digest, at)
  SELECT e.copy, k.start, k.length, k.digest, k.at FROM earlier e JOIN forge.log_chunks k ON k.lease_id = e.lease WHERE NOT e.gone), outputs AS (
  INSERT INTO forge.artifacts (lease_id, name, run_id, job_id, path, digest, size)
  SELECT e.copy, x.name, e.run_id, e.id, x.path, x.digest, x.size FROM earlier e JOIN forge.artifacts x ON x.lease_id = e.lease WHERE NOT e.gone), ended AS (
  UPDATE forge.jobs j SET state = CASE WHEN e.gone THEN 'failed' ELSE e.state END, finished_at = coordination.clock(),
         attempt = (e.lease IS NOT NULL AND NOT e.gone)::integer,
         reason = CASE WHEN e.gone THEN 'its result in run ' || j.reuses || ' has been deleted; rerun this job' ELSE e.reason END
    FROM earlier e WHERE j.id = e.id AND j.state = 'blocked'
  RETURNING j.id, j.state, j.allow_failure)` + updateDependentsSQL + `
SELECT count(*) FROM ended`

// afterFailureSQL handles the jobs that run only after a failure, once all of their dependencies have finished. Such a job is queued if a direct or indirect
// dependency has failed without allow_failure. Otherwise its column unmet is set to -1, which means that it can never run, and the scheduler's periodic
// cleanup marks it as skipped.
const afterFailureSQL = `
WITH due AS MATERIALIZED (
  SELECT id, run_id, needs FROM forge.jobs WHERE state = 'blocked' AND unmet = 0 AND condition = 'failure' AND cancel_requested_at IS NULL
   ORDER BY id LIMIT $1 FOR UPDATE SKIP LOCKED), judged AS MATERIALIZED (
  SELECT due.id, EXISTS (
    WITH RECURSIVE before (name) AS (
      SELECT unnest(due.needs)
      UNION SELECT unnest(n.needs) FROM before b JOIN forge.jobs n ON n.run_id = due.run_id AND n.name = b.name)
    SELECT FROM before b JOIN forge.jobs n ON n.run_id = due.run_id AND n.name = b.name WHERE n.state = 'failed' AND NOT n.allow_failure) AS runs
    FROM due)
UPDATE forge.jobs j SET state = CASE WHEN judged.runs THEN 'queued' ELSE j.state END, unmet = CASE WHEN judged.runs THEN 0 ELSE -1 END,
       queued_at = coordination.clock()
  FROM judged WHERE j.id = judged.id`

// openGates advances the jobs that are held back before they can be leased. Such a job waits for its concurrency group, for a check whether
// an earlier result can be reused, or for another job to fail. openGates uses one transaction, and reports whether it changed any job.
func (s *Scheduler) openGates(ctx context.Context, g cluster.RoleGuard) (changed bool, err error) {
	var superseded, moved, reused int64
	err = s.cfg.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		b.Queue(leaveGateSQL)
		b.Queue(supersedeJobsSQL).Exec(add(&superseded))
		b.Queue(supersedeLeasesSQL).Exec(add(&superseded))
		b.Queue(giveTurnSQL)
		b.Queue(releaseSQL).Exec(add(&moved))
		b.Queue(reuseSQL, s.cfg.BatchSize).QueryRow(func(row pgx.Row) error { return row.Scan(&reused) })
		b.Queue(afterFailureSQL, s.cfg.BatchSize).Exec(add(&moved))
	})
	if err != nil {
		return false, err
	}
	if superseded > 0 {
		s.cfg.Dispatched() // Notify the daemons that the agents are connected to, so that they send the cancellations.
	}
	if moved+reused > 0 {
		s.leases.Notify()
	}
	return superseded+moved+reused > 0, nil
}
