// This file has the SQL that stores agent messages. The statements write only the runner subsystem's
// columns, and only in locked rows that belong to the sending agent.

package gateway

// Statements that look rows up by id use IS NOT DISTINCT FROM instead of = in their other conditions. That keeps
// PostgreSQL from using a partial index instead of the primary key. The planner would choose the partial index while it
// is small, and cache that plan. Once the index had grown, each row of the batch would cause a scan of the whole index.

const lockLeasesSQL = `
SELECT FROM forge.leases l JOIN unnest($1::uuid[], $2::text[]) AS m(id, agent) ON l.id = m.id AND l.agent_id = m.agent
 ORDER BY l.id FOR NO KEY UPDATE OF l`

const beatSQL = `
UPDATE forge.leases l SET heartbeat_at = coordination.clock(), progress = greatest(l.progress, m.bytes), note = m.note,
       expires_at = greatest(l.expires_at, coordination.clock() + $5::interval)
  FROM unnest($1::uuid[], $2::text[], $3::bigint[], $4::text[]) AS m(id, agent, bytes, note)
 WHERE l.id = m.id AND l.agent_id = m.agent AND l.state IS NOT DISTINCT FROM 'active'
RETURNING l.agent_id, l.id::text`

// acceptSQL records that agents have accepted the leases offered to them. An old and a new process of one agent may
// both hold an offer, but only one can accept it. A lease that was given up cannot be accepted. A cancelled lease
// that was never accepted expires immediately. One that was accepted earlier may have a running job, so its agent is
// sent the cancellation. The dispatch rows cannot deadlock, because every transaction locks the active lease first.
const acceptSQL = `
WITH m AS MATERIALIZED (
  SELECT m.id, m.agent, m.link, a.session
    FROM unnest($1::uuid[], $2::text[], $3::text[]) AS m(id, agent, link) JOIN forge.agents a ON a.id = m.agent AND a.link = m.link), mine AS (
  UPDATE forge.leases l SET session = m.session, accepted_at = coalesce(l.accepted_at, coordination.clock()), heartbeat_at = coordination.clock(),
         expires_at = CASE WHEN l.cancel_requested_at IS NULL THEN greatest(l.expires_at, coordination.clock() + $4::interval)
                           WHEN l.accepted_at IS NULL THEN least(l.expires_at, coordination.clock()) ELSE l.expires_at END
    FROM m WHERE l.id = m.id AND l.agent_id = m.agent AND l.state IS NOT DISTINCT FROM 'active' AND l.reason = ''
      AND (l.session IS NULL OR l.session = m.session)
  RETURNING l.id, m.link, l.cancel_requested_at IS NULL AS granted), sent AS (
  UPDATE forge.dispatch d SET state = 'delivered', delivered_at = coordination.clock()
    FROM mine WHERE d.lease_id = mine.id AND d.state IS NOT DISTINCT FROM 'open')
SELECT link, id::text FROM mine WHERE granted`

// retrySQL is an SQL condition that is true if a job should be retried. The alias j is the job, and e
// is the result of its last attempt. The delay between retries starts at 1 s and doubles up to 60 s.
const retrySQL = `(e.outcome IN ('failed', 'timeout', 'error') AND j.failures < j.retries AND j.attempt < j.attempt_limit AND j.cancel_requested_at IS NULL)`

// carriedSQL is an SQL condition on a completion message m and its lease l. It is true if the message
// carries the job's whole log. Such a log has no chunks in the artifact store.
const carriedSQL = `(m.whole AND l.log_bytes = 0 AND NOT l.log_final)`

// completeSQL records the results that agents report. A result finishes an active lease, no matter which node is leader
// or which daemon receives it. A duplicate is accepted too. The statement also decrements each dependent job's count of
// unmet needs, or sets it to -1 if the job can never run. To avoid deadlock, dependent jobs are locked in id order. No
// other statement waits for one job's lock while holding another's, and concurrent executions finish different jobs.
const completeSQL = `
WITH m AS MATERIALIZED (
  SELECT * FROM unnest($1::uuid[], $2::text[], $3::text[], $4::integer[], $5::bigint[], $6::bytea[], $7::text[], $8::bigint[], $9::boolean[])
         AS m(id, agent, outcome, code, took, tail, reason, log, whole)), e AS (
  UPDATE forge.leases l SET state = 'done', ended_at = coordination.clock(), outcome = m.outcome, exit_code = m.code, duration_ms = m.took,
         output_tail = m.tail, reason = m.reason, note = '', log_final = l.log_final OR l.log_bytes >= m.log OR ` + carriedSQL + `,
         log_bytes = CASE WHEN ` + carriedSQL + ` THEN m.log ELSE l.log_bytes END
    FROM m WHERE l.id = m.id AND l.agent_id = m.agent AND l.state IS NOT DISTINCT FROM 'active'
  RETURNING l.agent_id, l.id, l.job_id, l.outcome, l.reason, m.whole AND l.log_final AND l.log_bytes = m.log AS logged), j AS (
  UPDATE forge.jobs j
     SET state = CASE WHEN e.outcome = 'succeeded' THEN 'succeeded' WHEN ` + retrySQL + ` THEN 'backoff'
                      WHEN e.outcome = 'cancelled' OR j.cancel_requested_at IS NOT NULL THEN 'cancelled' ELSE 'failed' END,
         failures = j.failures + (e.outcome IN ('failed', 'timeout', 'error'))::integer,
         not_before = CASE WHEN ` + retrySQL + ` THEN coordination.clock() + least(interval '60 s', interval '1 s' * 2 ^ j.failures) END,
         reason = CASE WHEN e.outcome <> 'succeeded' AND j.cancel_requested_at IS NOT NULL AND j.reason <> '' THEN j.reason
                       WHEN e.outcome = 'succeeded' THEN '' ELSE e.reason END,
         finished_at = CASE WHEN ` + retrySQL + ` THEN NULL ELSE coordination.clock() END
    FROM e WHERE j.id = e.job_id AND j.state = 'leased'
  RETURNING j.run_id, j.name, j.needed, j.state, j.allow_failure), told AS (
  SELECT run_id, name, state = 'succeeded' OR state = 'failed' AND allow_failure AS ok FROM j WHERE needed AND state <> 'backoff'), hit AS (
  SELECT d.id, count(*)::integer AS n, bool_and(told.ok) AS ok
    FROM told JOIN forge.jobs d ON d.run_id = told.run_id AND d.state = 'blocked' AND told.name = ANY (d.needs) GROUP BY d.id), held AS (
  SELECT d.id FROM forge.jobs d WHERE d.id IN (SELECT id FROM hit) AND d.state IS NOT DISTINCT FROM 'blocked' ORDER BY d.id FOR NO KEY UPDATE), needs AS (
  UPDATE forge.jobs d SET unmet = CASE WHEN d.unmet < 0 OR NOT hit.ok AND d.condition IS NULL THEN -1 ELSE d.unmet - hit.n END
    FROM hit JOIN held USING (id) WHERE d.id = hit.id AND d.state IS NOT DISTINCT FROM 'blocked')
SELECT agent_id, id::text, true, logged FROM e
UNION ALL
SELECT agent, id::text, false, false FROM m
 WHERE CASE WHEN (m.id, m.agent) NOT IN (SELECT id, agent_id FROM e)
            THEN (SELECT l.state = 'done' AND l.agent_id = m.agent FROM forge.leases l WHERE l.id = m.id) END`

// releaseSQL makes a lease expire now, because its agent has given it up. The scheduler then handles it
// like any expired lease. If the scheduler extends it first, that only delays the expiry. The statement
// also marks the job offer as answered, so that an agent that refuses work is not considered stuck.
const releaseSQL = `
WITH m AS MATERIALIZED (
  SELECT m.*, l.state AS was
    FROM unnest($1::uuid[], $2::text[], $3::text[]) AS m(id, agent, reason) JOIN forge.leases l ON l.id = m.id AND l.agent_id = m.agent), given AS (
  UPDATE forge.leases l SET expires_at = least(l.expires_at, coordination.clock()), reason = coalesce(nullif(m.reason, ''), 'given up'), note = '',
         accepted_at = coalesce(l.accepted_at, coordination.clock()), heartbeat_at = coordination.clock()
    FROM m WHERE l.id = m.id AND l.state IS NOT DISTINCT FROM 'active')
SELECT agent, id::text, was <> 'done' FROM m`

// lastSeenSQL updates the agents' last_seen times. It ignores messages from a connection that has
// since been replaced, and returns the connection ids of the updated agents.
const lastSeenSQL = `
WITH m AS MATERIALIZED (
  SELECT * FROM unnest($1::text[], $2::text[], $3::boolean[], $4::boolean[], $5::boolean[]) AS m(id, link, beat, accepted, closing)), held AS (
  SELECT a.id, m.link, m.beat, m.accepted, m.closing FROM forge.agents a JOIN m ON a.id = m.id AND a.link = m.link
   WHERE m.beat OR a.unaccepted <> 0 ORDER BY a.id FOR NO KEY UPDATE OF a)
UPDATE forge.agents a SET last_seen = coordination.clock(), unaccepted = CASE WHEN held.accepted THEN 0 ELSE a.unaccepted END,
       closing = a.closing OR held.closing
  FROM held WHERE a.id = held.id AND a.link = held.link
RETURNING a.link`

// refusedSQL records that an agent refused a job offer because the offer's epoch was outdated. It
// counts the refusals, so that the status can report an agent that keeps refusing.
const refusedSQL = `
INSERT INTO coordination.refused_orders AS r (agent_id, generation, epoch)
SELECT DISTINCT ON (d.agent_id) d.agent_id, d.generation, d.epoch
  FROM unnest($1::uuid[], $2::text[]) AS m(id, agent) JOIN forge.dispatch d ON d.lease_id = m.id AND d.agent_id = m.agent ORDER BY d.agent_id
ON CONFLICT (agent_id) DO UPDATE SET generation = EXCLUDED.generation, epoch = EXCLUDED.epoch,
   times = CASE WHEN (r.generation, r.epoch) = (EXCLUDED.generation, EXCLUDED.epoch) THEN r.times + 1 ELSE 1 END`
