// This file computes the survey, which is the statistics of the queues: how many jobs wait, for which labels, and for
// how long. It is used only for monitoring and autoscaling.

package scheduler

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/scheduler/model"
)

// Listed limits how many queues and label sets the queue statistics list separately. Clients choose both freely, and
// the response, the metrics and the leader's memory must not grow with their number.
const Listed = 200

// surveySQL summarizes the queued jobs. It returns a row for each of the largest queues and label sets, one row for
// all other queues, and one for all other label sets. Only the largest label sets are matched against the agents.
const surveySQL = `
WITH free AS MATERIALIZED (
  SELECT forge.placement_labels(a.labels, pool.pool, a.id IN (SELECT agent_id
    FROM forge.trusted_agents)) AS labels, greatest(0, CASE WHEN a.unaccepted > 0 THEN 1 ELSE a.slots END - held.n) AS free
    FROM forge.agents a LEFT JOIN forge.agent_pools pool ON pool.agent_id = a.id
   CROSS JOIN LATERAL (SELECT count(*)::int AS n FROM forge.leases l WHERE l.agent_id = a.id AND l.state = 'active') held
   WHERE ` + takesSQL + `), kind AS MATERIALIZED (
  SELECT queue, labels, count(*) AS n, min(queued_at) AS since FROM forge.jobs WHERE state = 'queued' GROUP BY queue, labels), queues AS (
  SELECT queue, sum(n) AS n, min(since) AS since, row_number() OVER (ORDER BY sum(n) DESC, queue) AS nth FROM kind GROUP BY queue), sets AS (
  SELECT labels, sum(n) AS n, min(since) AS since, row_number() OVER (ORDER BY sum(n) DESC, labels) AS nth FROM kind GROUP BY labels), found AS (
  SELECT 'queue' AS what, min(queue) AS queue, '{}'::text[] AS labels, sum(n) AS n, min(since) AS since, count(*) AS counted, least(nth, $2::bigint + 1) AS nth
    FROM queues GROUP BY least(nth, $2::bigint + 1)
  UNION ALL
  SELECT 'labels', '', min(labels), sum(n), min(since), count(*), least(nth, $2::bigint + 1) FROM sets GROUP BY least(nth, $2::bigint + 1))
SELECT f.what, f.queue, f.labels, f.n::bigint, greatest(0, extract(epoch
  FROM coordination.clock() - f.since))::float8, f.counted, f.nth > $2::bigint, coalesce(fit.agents, 0), coalesce(fit.free, 0)
  FROM found f LEFT JOIN LATERAL (
    SELECT count(*) AS agents, sum(free.free) AS free FROM free WHERE forge.fits(f.labels, free.labels)) fit ON f.what = 'labels' AND f.nth <= $2::bigint
 ORDER BY f.what, f.nth`

const activeSQL = `SELECT count(*) FROM forge.leases WHERE state = 'active'`

// queueSurvey adds the queries for the queue statistics to the batch. They store their results in *out when the batch runs.
func queueSurvey(b *pgx.Batch, agentTTL time.Duration, out *model.Survey) {
	b.Queue(surveySQL, agentTTL, Listed).Query(func(rows pgx.Rows) error {
		*out = model.Survey{Queues: []model.QueueDepth{}, Labels: []model.LabelDepth{}}
		for rows.Next() {
			var what, queue string
			var labels []string
			var seconds float64
			var rest model.Rest
			var beyond bool
			var agents, free int
			if err := rows.Scan(&what, &queue, &labels, &rest.Depth, &seconds, &rest.Count, &beyond, &agents, &free); err != nil {
				return err
			}
			rest.OldestWait = runs.Duration(time.Duration(seconds * float64(time.Second)).Round(time.Millisecond))
			if what == "queue" { // Compute the totals from the per-queue rows only. The other rows count the same jobs again.
				out.Depth += rest.Depth
				out.OldestWait = max(out.OldestWait, rest.OldestWait)
			}
			switch {
			case beyond && what == "queue":
				out.MoreQueues = &rest
			case beyond:
				out.MoreLabels = &rest
			case what == "queue":
				out.Queues = append(out.Queues, model.QueueDepth{Queue: queue, Depth: rest.Depth, OldestWait: rest.OldestWait})
			default:
				out.Labels = append(out.Labels, model.LabelDepth{Labels: labels, Depth: rest.Depth, OldestWait: rest.OldestWait, Agents: agents, Free: free})
			}
		}
		return rows.Err()
	})
	b.Queue(activeSQL).QueryRow(func(row pgx.Row) error { return row.Scan(&out.Active) })
}

// surveyShare limits the cost of the query for queue statistics: the pause after it is at least this many times its
// duration.
const surveyShare = 50

// guardedSurvey holds queue statistics and the guard under which they were read. They are exported as metrics only
// while that guard is active.
type guardedSurvey struct {
	model.Survey
	guard cluster.RoleGuard
}

// survey reads the queue statistics once. The read is not fenced, and a failure only leaves the
// metrics stale. That way the role does not lose its epoch just because a long queue is slow to count.
func (s *Scheduler) survey(ctx context.Context, g cluster.RoleGuard) (time.Duration, error) {
	began := time.Now()
	var found model.Survey
	err := s.cfg.Store.Batch(ctx, func(b *pgx.Batch) { queueSurvey(b, s.cfg.AgentTTL, &found) })
	if err == nil {
		s.meter.survey.Store(&guardedSurvey{Survey: found, guard: g})
	} else {
		err = fmt.Errorf("collect the queue statistics: %w", err)
	}
	return max(s.cfg.Survey, surveyShare*time.Since(began)), loop.Tolerated(err)
}
