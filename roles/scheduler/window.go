// This file reads the input for planning the next batch of leases (the window) in one statement. It consists of the first jobs of each queue and the free
// agents.

package scheduler

import (
	"github.com/jackc/pgx/v5"
)

// These constants limit how many queued jobs are read for planning one batch of leases, and so the scheduler's memory.
const (
	// classesRead limits how many job classes (combinations of queue and labels) one query reads. The next
	// query continues with the remaining classes.
	classesRead = 1024
	classDepth  = 64 // how many jobs are read per combination of queue and labels, when there are many combinations
)

// takesSQL is true if the agent with the table alias "a" accepts work: it is connected, was seen recently, and is not draining, stopping or quarantined.
const takesSQL = `a.link IS NOT NULL AND a.last_seen > (SELECT coordination.clock()) - $1::interval
   AND a.drain_requested_at IS NULL AND NOT a.closing AND a.quarantined_at IS NULL`

// freeSQL selects the agents that accept work, with their free capacity, which is their slots minus their active
// leases. An agent whose last lease expired unaccepted has only one slot until it accepts a lease.
//
// In freeSQL, BETWEEN and ORDER BY force the query planner to use the index by agent. With "=" it may use
// the other index of active leases, and then reads all of them once for each agent.
const freeSQL = `
SELECT a.id, forge.placement_labels(a.labels, pool.pool, a.id IN (SELECT agent_id
  FROM forge.trusted_agents)) AS labels, CASE WHEN a.unaccepted > 0 THEN 1 ELSE a.slots END - held.n AS free, a.unaccepted > 0 AS doubted
  FROM forge.agents a LEFT JOIN forge.agent_pools pool ON pool.agent_id = a.id
 CROSS JOIN LATERAL (SELECT count(*)::int AS n FROM (
   SELECT FROM forge.leases l WHERE l.agent_id BETWEEN a.id AND a.id AND l.state = 'active' ORDER BY l.agent_id, l.id) own) held
 WHERE ` + takesSQL + ` AND a.slots > held.n`

// nextKindSQL is the recursive part of the CTE "kind": one step of a skip scan, to the next combination of queue and
// labels that has queued jobs.
const nextKindSQL = `  SELECT n.queue, n.labels FROM kind k CROSS JOIN LATERAL (
    SELECT j.queue, j.labels FROM forge.jobs j WHERE j.state = 'queued' AND (j.queue, j.labels) > (k.queue, k.labels)
     ORDER BY j.queue, j.labels LIMIT 1) n`

// windowSQL selects the next queued jobs to schedule. It uses a skip scan to find the kinds of queued jobs, where a kind is a
// combination of queue and labels. A million jobs of one kind therefore cost no more than one job. A kind that no free agent can
// run costs one step of the scan. For the other kinds, it reads only as many jobs as the free agents could take. It then
// interleaves the queues (the first job of each, then the second of each), up to $2 jobs. If no agent is free, it reads no jobs.
const windowSQL = `
WITH RECURSIVE free AS MATERIALIZED (` + freeSQL + `), shape AS MATERIALIZED (
  SELECT labels, sum(free) AS free FROM free WHERE free > 0 GROUP BY labels), kind AS (
  (SELECT j.queue, j.labels FROM forge.jobs j
    WHERE EXISTS (SELECT FROM shape) AND j.state = 'queued' AND (j.queue, j.labels) > ($3::text, $4::text[])
    ORDER BY j.queue, j.labels LIMIT 1)
  UNION ALL
` + nextKindSQL + `), seen AS MATERIALIZED (
  SELECT queue, labels FROM kind LIMIT $5::bigint), able AS MATERIALIZED (
  SELECT k.queue, k.labels, sum(shape.free) AS room FROM seen k JOIN shape ON forge.fits(k.labels, shape.labels) GROUP BY k.queue, k.labels), depth AS (
  SELECT greatest($6::bigint, least($2::bigint, 4 * $2::bigint / greatest(1, count(*)))) AS n FROM able), head AS (
  SELECT h.id, a.queue, a.labels, h.priority, h.seq, h.keeps, row_number() OVER (PARTITION BY a.queue ORDER BY h.priority DESC, h.seq) AS nth
    FROM able a CROSS JOIN LATERAL (
      SELECT j.id, j.priority, j.seq, ` + keepsSQL + ` AS keeps FROM forge.jobs j
       WHERE j.state = 'queued' AND j.queue = a.queue AND j.labels = a.labels AND j.cancel_requested_at IS NULL AND j.attempt < j.attempt_limit
       ORDER BY j.priority DESC, j.seq LIMIT least(a.room, (SELECT n FROM depth))) h), dealt AS (
  SELECT id, queue, labels, priority, seq, keeps, nth, row_number() OVER (ORDER BY nth, queue) AS card FROM head)
SELECT 'agent', id, '', labels, free::int, 0::bigint, doubted, NULL::text[] FROM free WHERE free > 0
UNION ALL
SELECT 'job', id, queue, labels, priority::int, seq, false, keeps FROM dealt WHERE nth = 1 OR card <= $2::bigint
UNION ALL
(SELECT 'more', '', queue, labels, 0, 0::bigint, false, NULL FROM seen WHERE (SELECT count(*) FROM seen) >= $5::bigint
  ORDER BY queue DESC, labels DESC LIMIT 1)`

// windowCursor is the position at which the next scan of queued jobs resumes. The scan is ordered by
// queue and then by labels. The zero value starts at the beginning.
type windowCursor struct {
	queue  string
	labels []string
}

func (p windowCursor) start() bool { return p.queue == "" }

// queueWindow adds the query that reads the input for planning leases to the batch. It reads the free agents, up to BatchSize queued jobs,
// and the first job of each remaining queue. When the batch runs, the result is stored in w, and the cursor for the next read in next.
func (s *Scheduler) queueWindow(b *pgx.Batch, from windowCursor, w *window, next *windowCursor) {
	if from.labels == nil {
		from.labels = []string{}
	}
	b.Queue(windowSQL, s.cfg.AgentTTL, s.cfg.BatchSize, from.queue, from.labels, classesRead, classDepth).Query(func(rows pgx.Rows) error {
		*w, *next = window{}, windowCursor{}
		var kind, id, queue string
		var labels, keeps []string
		var n int
		var seq int64
		var doubted bool
		for rows.Next() {
			labels = nil // Do not reuse the slice, because the job from the previous row still refers to it.
			if err := rows.Scan(&kind, &id, &queue, &labels, &n, &seq, &doubted, &keeps); err != nil {
				return err
			}
			switch kind {
			case "agent":
				w.agents = append(w.agents, agent{id: id, labels: labels, free: n, doubted: doubted})
			case "job":
				w.jobs = append(w.jobs, job{id: id, queue: queue, labels: labels, priority: n, seq: seq, wants: wantsOf(keeps)})
			case "more":
				*next = windowCursor{queue: queue, labels: labels}
			}
		}
		return rows.Err()
	})
}

// turnsSQL selects the last $1 leases, oldest first, so that the scheduler knows which queues and
// agents had a turn recently. Lease ids sort by creation time.
const turnsSQL = `
SELECT j.queue, last.agent_id, j.keeps FROM (SELECT id, job_id, agent_id FROM forge.leases ORDER BY id DESC LIMIT $1) last CROSS JOIN LATERAL (
  SELECT j.queue, ` + keepsSQL + ` AS keeps FROM forge.jobs j WHERE j.id = last.job_id OFFSET 0) j ORDER BY last.id`

func queueTurns(b *pgx.Batch, t *turns, w *warmth) {
	b.Queue(turnsSQL, turnsKept).Query(func(rows pgx.Rows) error {
		*t, *w = newTurns(), warmth{}
		var queue, agent string
		var keeps []string
		_, err := pgx.ForEachRow(rows, []any{&queue, &agent, &keeps}, func() error {
			t.served(queue)
			w.leased(agent, wantsOf(keeps))
			return nil
		})
		return err
	})
}
