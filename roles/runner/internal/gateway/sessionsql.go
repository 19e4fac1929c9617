// This file has the SQL that registers an agent and reads the messages for it.

package gateway

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

const registerSQL = `
INSERT INTO forge.agents AS a (id, session, link, node, slots, labels, build)
VALUES ($1, $2, $3, $4, $5, $6, $7)
ON CONFLICT (id) DO UPDATE SET session = EXCLUDED.session, link = EXCLUDED.link, node = EXCLUDED.node,
  slots = EXCLUDED.slots, labels = EXCLUDED.labels, build = EXCLUDED.build, last_seen = coordination.clock(), closing = false
RETURNING drain_requested_at IS NOT NULL`

// reopenSQL runs when an agent reconnects, to resend the jobs whose Start message was lost. Those are the leases
// that this agent process accepted, but that are missing from the list it sent ($3). Two kinds of lease are
// skipped. A lease that the agent gave up (its reason is set) is left for the scheduler to close. A lease accepted
// by another process of the same agent is left to expire, unless the agent finds it in its journal and gives it up.
const reopenSQL = `
UPDATE forge.dispatch d SET state = 'open'
  FROM forge.leases l
 WHERE l.agent_id = $1 AND l.state = 'active' AND l.session = $2 AND l.id <> ALL ($3::text[]::uuid[])
   AND l.reason = '' AND d.lease_id = l.id AND d.state = 'delivered'`

// awaitAcceptedSQL locks an agent's active leases when the agent reconnects. The old connection may still have a transaction
// in progress that records the acceptance of a lease. The lock makes the registration wait for that transaction, and so see
// its result. If such a transaction starts later, it waits instead, and then finds that its connection has been replaced.
const awaitAcceptedSQL = `
SELECT FROM forge.leases WHERE agent_id = $1 AND state = 'active' ORDER BY id FOR NO KEY UPDATE`

const keepSQL = `SELECT id::text FROM forge.leases WHERE agent_id = $1 AND state = 'active' AND id = ANY ($2::text[]::uuid[])`

// record stores the agent's new connection in the database, and builds the Welcome message from the agent's state there.
func (s *Sessions) record(ctx context.Context, l *session, h wire.Hello) (wire.Welcome, error) {
	w := wire.Welcome{Node: s.cfg.Node, Link: l.id, TTL: s.cfg.Timing.LeaseTTL, Every: s.cfg.Timing.Heartbeat, Patience: s.cfg.Patience}
	for _, id := range h.Known {
		if !validLease(id) {
			return w, &protocolError{what: "the agent listed an invalid lease ID"}
		}
	}
	known, labels := OrEmpty(h.Known), OrEmpty(h.Labels)
	l.asked = true
	err := s.cfg.Store.Batch(ctx, func(b *pgx.Batch) {
		b.Queue(awaitAcceptedSQL, l.agent)
		b.Queue(reopenSQL, l.agent, h.Session, known)
		b.Queue(keepSQL, l.agent, known).Query(collect(&w.Keep))
		// Update the agent's row last, because the global lock order puts agents after dispatches.
		b.Queue(registerSQL, l.agent, h.Session, l.id, s.cfg.Node, h.Slots, labels, h.Build).
			QueryRow(func(row pgx.Row) error { return row.Scan(&w.Drain) })
	})
	return w, err
}

func queueUnlink(b *pgx.Batch, agent string, links []string) {
	b.Queue(`UPDATE forge.agents SET link = NULL, node = NULL WHERE id = $1 AND link = ANY ($2)`, agent, links)
}

// claimSQL selects the undelivered job offers (dispatches) for this daemon's agents, with their epochs. It takes no lock,
// so it writes nothing and waits for no commit. An offer that a new scheduler is moving to its epoch may therefore be
// sent under the old epoch first, and again under the new one. The check of agents.link skips agents that have moved to
// another daemon. $3 to $5 list the offers already sent under their current epoch, which saves marking each row as sent.
const claimSQL = `
WITH waiting AS MATERIALIZED (
  SELECT d.lease_id, d.agent_id, d.generation, d.epoch FROM forge.dispatch d
   WHERE d.state = 'open' AND d.agent_id = ANY ($1::text[])
     AND (d.lease_id, d.generation, d.epoch) NOT IN (SELECT * FROM unnest($3::uuid[], $4::bigint[], $5::bigint[]))
   ORDER BY d.agent_id, d.lease_id), moved AS MATERIALIZED (
  SELECT w.agent_id FROM (SELECT DISTINCT agent_id FROM waiting) w
   WHERE ((SELECT a.link FROM forge.agents a WHERE a.id = w.agent_id) = ANY ($2::text[])) IS NOT TRUE)
SELECT d.agent_id, d.lease_id::text, d.generation, d.epoch, j.run_id, j.id, l.attempt, j.steps,
       CASE WHEN j.condition IS NULL THEN j.env ELSE j.env || ` + failedJobsSQL + ` END, j.timeout_ms,
       coalesce('sha256:' || encode(r.source, 'hex'), ''),
       j.outputs, CASE WHEN j.needs = '{}' THEN '[]' ELSE ` + inputsSQL + ` END,
       coalesce((SELECT t.token FROM forge.trusted_agents t WHERE t.agent_id = d.agent_id), '')
  FROM waiting d CROSS JOIN LATERAL (
    SELECT l.job_id, l.attempt FROM forge.leases l
     WHERE l.id = d.lease_id AND l.state IS NOT DISTINCT FROM 'active' AND l.cancel_requested_at IS NULL OFFSET 0) l CROSS JOIN LATERAL (
    SELECT j.id, j.run_id, j.steps, j.env, j.timeout_ms, j.outputs, j.needs, j.after, j.condition FROM forge.jobs j
      WHERE j.id = l.job_id OFFSET 0) j CROSS JOIN LATERAL (
    SELECT r.source FROM forge.runs r WHERE r.id = j.run_id OFFSET 0) r
 WHERE d.agent_id NOT IN (SELECT agent_id FROM moved)`

// failedJobsSQL is a subquery that builds the variable FORGEYARD_FAILED_JOBS for the job with the alias j.
// The variable lists the failed jobs of j's run. It is used for jobs with `when: failure` or `when: always`.
const failedJobsSQL = `
 (SELECT jsonb_build_object('FORGEYARD_FAILED_JOBS', left(coalesce(string_agg(f.name, E'\n' ORDER BY f.seq), ''), 16000))
    FROM forge.jobs f WHERE f.run_id = j.run_id AND f.state IS NOT DISTINCT FROM 'failed' AND NOT f.allow_failure)`

// KeptSQL is an SQL condition that selects the job outputs that may be used. It refers to the rows x (the output), j (its job) and l (its lease).
// An output qualifies if its attempt succeeded. An output with `when: always` also qualifies if it comes from the last attempt of a failed job.
const KeptSQL = `(l.outcome = 'succeeded' OR j.state = 'failed' AND l.attempt = j.attempt
   AND j.outputs @> jsonb_build_array(jsonb_build_object('name', x.name, 'when', 'always')))`

// inputsSQL lists the artifacts of the jobs that job j depends on.
const inputsSQL = `
 (SELECT coalesce(jsonb_agg(jsonb_build_object('job', i.job, 'name', i.name, 'path', i.path, 'digest', 'sha256:' || encode(i.digest, 'hex'),
                                               'image', i.image) ORDER BY i.seq, i.name), '[]')
    FROM (SELECT j.run_id, ARRAY(SELECT unnest(j.needs) EXCEPT SELECT unnest(j.after)) AS needs) taker CROSS JOIN LATERAL (
      SELECT j.name AS job, j.seq, x.name, x.path, x.digest, ` + IsImageSQL + ` AS image
        FROM forge.jobs j JOIN forge.leases l ON l.job_id = j.id JOIN forge.artifacts x ON x.lease_id = l.id
       WHERE j.run_id = taker.run_id AND j.name = ANY (taker.needs) AND ` + KeptSQL + `) i)`

func queueClaims(b *pgx.Batch, agents, links []string, sent dispatchColumns, out *[]outbound) {
	b.Queue(claimSQL, agents, links, OrEmpty(sent.leases), OrEmpty(sent.generations), OrEmpty(sent.epochs)).Query(func(rows pgx.Rows) error {
		for rows.Next() {
			o := &wire.Offer{Role: fsm.SchedulerLeader}
			var agent string
			var timeout int64
			if err := rows.Scan(&agent, &o.Lease, &o.Generation, &o.Epoch, &o.Run, &o.Job, &o.Attempt, &o.Steps, &o.Env, &timeout,
				&o.Source, &o.Outputs, &o.Inputs, &o.Trust); err != nil {
				return err
			}
			model.SeparateCaches(o.Env, o.Trust)
			o.Timeout = time.Duration(timeout) * time.Millisecond
			*out = append(*out, outbound{agent: agent, message: wire.Message{Offer: o}})
		}
		return rows.Err()
	})
}

// cancelsSQL finds the leases to cancel by looking up the few jobs that have a cancellation request. It does
// not rely on a mark on the lease, because a daemon may die between storing the request and marking the lease.
const cancelsSQL = `
SELECT l.agent_id, l.id::text FROM forge.jobs j CROSS JOIN LATERAL (
  SELECT l.id, l.agent_id FROM forge.leases l
   WHERE l.job_id = j.id AND l.attempt = j.attempt AND l.state IS NOT DISTINCT FROM 'active' AND l.accepted_at IS NOT NULL OFFSET 0) l
 WHERE j.cancel_requested_at IS NOT NULL AND j.finished_at IS NULL AND j.state = 'leased' AND l.agent_id = ANY ($1)`

func queueCancels(b *pgx.Batch, agents []string, out *[]outbound) {
	b.Queue(cancelsSQL, agents).Query(func(rows pgx.Rows) error {
		for rows.Next() {
			var agent, lease string
			if err := rows.Scan(&agent, &lease); err != nil {
				return err
			}
			*out = append(*out, outbound{agent: agent, message: wire.Message{Cancel: &wire.CancelOrder{Lease: lease}}})
		}
		return rows.Err()
	})
}

// queueDrains queues a query for the agents that are draining.
func queueDrains(b *pgx.Batch, agents []string, draining map[string]bool) {
	b.Queue(`SELECT id FROM forge.agents WHERE id = ANY ($1) AND drain_requested_at IS NOT NULL`, agents).Query(collectSet(draining))
}

func collect(into *[]string) func(pgx.Rows) error {
	return func(rows pgx.Rows) error {
		ids, err := pgx.CollectRows(rows, pgx.RowTo[string])
		*into = ids
		return err
	}
}
