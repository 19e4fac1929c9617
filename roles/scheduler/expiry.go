// This file expires job leases. Only time with an active scheduler counts towards expiry, so leases are extended after a scheduler outage.

package scheduler

import (
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// advanceSQL records the current time as the scheduler's latest tick, which shows that a scheduler was active. A gap of
// more than $1 since the last tick means that no scheduler was active, and every active lease is extended by exactly
// that gap. Heartbeats may not have been deliverable then, so a dead agent cannot be told from a live one. The tick and
// the leases change in one statement, so no gap is added twice. Leases are locked in id order, as everywhere else.
// Reconciliation ($1 = 0) always locks them, because it next waits for locks on their dispatches.
//
// If PostgreSQL's clock went back by more than a second, existing leases would last longer by that much. In that case
// no lease is extended, and each is capped at the lifetime of a new lease ($2). aheadSQL corrects the other timestamps.
const advanceSQL = `
WITH moment AS MATERIALIZED (
  SELECT t.at, coordination.clock() AS now FROM forge.tick t FOR UPDATE), gap AS MATERIALIZED (
  SELECT now, CASE WHEN now - at > $1::interval THEN now - at ELSE interval '0' END AS lost,
         CASE WHEN at - now > interval '1 s' THEN at - now ELSE interval '0' END AS back FROM moment), held AS (
  SELECT l.id FROM forge.leases l, gap WHERE l.state = 'active' AND (gap.lost + gap.back > interval '0' OR $1::interval = interval '0')
    ORDER BY l.id FOR NO KEY UPDATE OF l), moved AS (
  UPDATE forge.leases l SET expires_at = CASE WHEN gap.back > interval '0' THEN least(l.expires_at, gap.now + $2::interval) ELSE l.expires_at + gap.lost END
    FROM gap, held WHERE l.id = held.id), ticked AS (
  UPDATE forge.tick SET at = gap.now, epoch = coordination.fenced_epoch(), generation = coordination.fenced_generation() FROM gap)
SELECT lost, back FROM gap`

// aheadSQL caps timestamps that are impossibly far in the future, because they were written before the clock went back.
// Otherwise, until the clock caught up, a dead agent would look alive, an agent that ignores its leases would not be
// quarantined, and a retry would be delayed.
//
// It locks jobs and agents, and the parts of one statement lock in no defined order. It is therefore a separate
// statement, and the last one in its transaction that locks. It skips locked rows, since a live agent updates its own
// row anyway.
const aheadSQL = `
WITH moment AS MATERIALIZED (SELECT coordination.clock() AS now), late AS (
  SELECT j.id FROM forge.jobs j
   WHERE j.state = 'backoff' AND j.not_before > (SELECT now FROM moment) + interval '60 s' -- the longest that a completion sets
   ORDER BY j.id FOR NO KEY UPDATE OF j SKIP LOCKED), sooner AS (
  UPDATE forge.jobs j SET not_before = moment.now + interval '60 s' FROM moment, late WHERE j.id = late.id), ahead AS (
  SELECT a.id FROM forge.agents a
   WHERE greatest(a.last_seen, a.doubted_at) > (SELECT now FROM moment) + interval '1 s'
   ORDER BY a.id FOR NO KEY UPDATE OF a SKIP LOCKED)
UPDATE forge.agents a SET last_seen = least(a.last_seen, moment.now),
       doubted_at = CASE WHEN a.doubted_at > moment.now THEN moment.now ELSE a.doubted_at END
  FROM moment, ahead WHERE a.id = ahead.id`

// clock holds the time corrections that advanceSQL has applied to the active leases.
type clock struct {
	lost time.Duration // how long no scheduler ran; active leases were extended by this much
	back time.Duration // how far PostgreSQL's clock went back
}

// outage returns how long a gap between two ticks must be to count as a scheduler outage. A newly
// started scheduler uses 0 instead, because any gap between two epochs is an outage.
func (s *Scheduler) outage() time.Duration { return 3 * s.cfg.Tick }

// queueClock adds advanceSQL to the batch. That statement extends the leases to make up for any time
// without a running scheduler. It must come before any statement of the transaction that locks rows.
func (s *Scheduler) queueClock(b *pgx.Batch, longer time.Duration, c *clock) {
	b.Queue(advanceSQL, longer, s.cfg.LeaseTTL).QueryRow(func(row pgx.Row) error { return row.Scan(&c.lost, &c.back) })
}

func (c clock) warn(log *slog.Logger) {
	if c.back > 0 {
		log.Warn("PostgreSQL's clock went back; active leases were shortened to at most the lifetime of a new lease", "by", c.back)
	}
}

// expireSQL marks overdue leases as expired. Each job returns to its old place in the queue. If that was its last
// attempt, it fails and its dependents never run. If cancellation was requested, it is cancelled. A later statement
// voids the leases' dispatches.
//
// It never waits for a lock. A lease is left for a later round if an agent is extending or completing it, or if another
// transaction has locked its job or one of the job's dependents.
//
// An agent has a stuck work loop if it sent a heartbeat after it was offered leases, but accepted none before they
// expired. The third such round in a row quarantines it. The statement counts rounds and not leases: all leases that
// were offered before the last count belong to that round, whenever they expire. Accepting a lease resets the count.
const expireSQL = `
WITH moment AS MATERIALIZED (SELECT coordination.clock() AS now), over AS MATERIALIZED (
  SELECT l.id, l.job_id, l.agent_id, l.reason, l.accepted_at IS NULL AS unaccepted, l.cancel_requested_at IS NOT NULL AS cancelled
    FROM forge.leases l, moment
   WHERE l.state = 'active' AND l.expires_at <= moment.now
   ORDER BY l.id LIMIT $1 FOR UPDATE OF l SKIP LOCKED), cause AS MATERIALIZED (
  SELECT j.id, j.run_id, j.name, over.id AS lease, v.state, j.needed AND v.state <> 'queued' AS needed
    FROM over JOIN forge.jobs j ON j.id = over.job_id
   CROSS JOIN LATERAL (SELECT CASE WHEN over.cancelled OR j.cancel_requested_at IS NOT NULL THEN 'cancelled'
                                   WHEN j.attempt < j.attempt_limit THEN 'queued' ELSE 'failed' END AS state) v
     FOR NO KEY UPDATE OF j SKIP LOCKED)` + dependentsSQL + `, lapsed AS (
  UPDATE forge.leases l SET state = 'expired', ended_at = moment.now,
         reason = CASE WHEN over.reason = '' THEN 'agent ' || over.agent_id || ' did not extend it in time' ELSE over.reason END
    FROM over JOIN cause ON cause.lease = over.id JOIN free ON free.id = cause.id, moment WHERE l.id = over.id
  RETURNING l.id, l.agent_id, l.leased_at, l.reason, over.unaccepted AND NOT over.cancelled AS ignored), ended AS (
  UPDATE forge.jobs j SET state = c.state,
         reason = CASE WHEN c.state = 'queued' THEN ''
                       WHEN c.state = 'cancelled' THEN CASE j.reason WHEN '' THEN 'cancelled' ELSE j.reason END || ': ' || lapsed.reason
                       ELSE 'attempt ' || j.attempt || ' of ' || j.attempt_limit || ': ' || lapsed.reason END,
         queued_at = CASE c.state WHEN 'queued' THEN moment.now ELSE j.queued_at END,
         finished_at = CASE c.state WHEN 'queued' THEN NULL ELSE moment.now END
    FROM lapsed JOIN cause c ON c.lease = lapsed.id, moment WHERE j.id = c.id AND j.state = 'leased'
  RETURNING j.id, j.state, j.allow_failure), doubted AS (
  SELECT a.id FROM forge.agents a, moment
   WHERE a.id IN (SELECT agent_id FROM lapsed WHERE ignored)
     AND a.link IS NOT NULL AND a.last_seen > moment.now - $2::interval
     AND EXISTS (SELECT FROM lapsed o
       WHERE o.agent_id = a.id AND o.ignored AND o.leased_at < a.last_seen AND (a.doubted_at IS NULL OR o.leased_at > a.doubted_at))
   ORDER BY a.id FOR NO KEY UPDATE OF a SKIP LOCKED), counted AS (
  UPDATE forge.agents a SET unaccepted = least(a.unaccepted + 1, 1000), doubted_at = moment.now,
         quarantined_at = CASE WHEN a.unaccepted + 1 >= $3::int THEN coalesce(a.quarantined_at, moment.now) ELSE a.quarantined_at END,
         quarantine_reason = CASE WHEN a.unaccepted + 1 >= $3::int AND a.quarantined_at IS NULL
           THEN 'it accepted none of the last ' || (a.unaccepted + 1) || ' leases offered to it before they expired' ELSE a.quarantine_reason END
    FROM doubted, moment WHERE a.id = doubted.id
  RETURNING a.id, a.unaccepted)` + updateDependentsSQL + `
SELECT (SELECT count(*) FROM ended), (SELECT count(*) FROM lapsed), (SELECT coalesce(array_agg(id ORDER BY id), '{}') FROM counted WHERE unaccepted = $3::int)`

// unacceptedLimit is the quarantine threshold. An agent gets no more jobs after it has let all of its offers expire this many times in a row.
const unacceptedLimit = 3

// expired is the result of expireSQL.
type expired struct {
	requeued    int64    // jobs that were queued again, failed or cancelled
	leases      int64    // leases that expired
	quarantined []string // the ids of the agents that were quarantined
}

// queueExpiry adds a statement to b that expires up to BatchSize leases. It must follow advanceSQL in the same transaction, because advanceSQL
// extends all leases by the length of an outage. Otherwise leases would expire only because the outage kept their agents from renewing them.
func (s *Scheduler) queueExpiry(b *pgx.Batch, e *expired) {
	b.Queue(expireSQL, s.cfg.BatchSize, s.cfg.AgentTTL, unacceptedLimit).QueryRow(func(row pgx.Row) error {
		return row.Scan(&e.requeued, &e.leases, &e.quarantined)
	})
}

func affected(n *int64) func(pgconn.CommandTag) error {
	return func(tag pgconn.CommandTag) error {
		*n = tag.RowsAffected()
		return nil
	}
}
