// This file finds jobs that cannot start. The possible causes are that no agent is alive, no agent has
// the required labels, or the agents reject the scheduler's job offers.

package symptoms

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/store"
)

// unservedSQL finds the queued jobs that no live agent can run. An agent is live while the scheduler considers
// it connected. It stays live briefly after a disconnect, because it may be moving to another daemon. The query
// uses an index skip scan to find the distinct (queue, labels) pairs, so its cost does not grow with the queue.
const unservedSQL = `
WITH RECURSIVE kind AS (
  (SELECT queue, labels FROM forge.jobs WHERE state = 'queued' ORDER BY queue, labels LIMIT 1)
  UNION ALL
  SELECT n.queue, n.labels FROM kind k CROSS JOIN LATERAL (
    SELECT j.queue, j.labels FROM forge.jobs j WHERE j.state = 'queued' AND (j.queue, j.labels) > (k.queue, k.labels) ORDER BY j.queue, j.labels LIMIT 1) n),
moment AS MATERIALIZED (SELECT coordination.clock() AS now),
alive AS MATERIALIZED (
  SELECT forge.placement_labels(a.labels, p.pool, a.id IN (SELECT agent_id FROM forge.trusted_agents)) AS labels, a.drain_requested_at IS NULL
    AND NOT a.closing AND a.quarantined_at IS NULL AS works
    FROM forge.agents a LEFT JOIN forge.agent_pools p ON p.agent_id = a.id, moment
   WHERE a.last_seen > moment.now - CASE WHEN a.link IS NULL THEN interval '5 s' ELSE interval '30 s' END)
SELECT j.run_id, j.name, k.labels, extract(epoch FROM moment.now - j.queued_at)::float8,
       (SELECT count(*) FROM alive), (SELECT count(*) FROM alive a WHERE forge.fits(k.labels, a.labels))
  FROM moment, (SELECT * FROM kind LIMIT 1000) k CROSS JOIN LATERAL (
    SELECT run_id, name, queued_at FROM forge.jobs WHERE state = 'queued' AND queue = k.queue AND labels = k.labels ORDER BY priority DESC, seq LIMIT 1) j
 WHERE NOT EXISTS (SELECT FROM alive a WHERE a.works AND forge.fits(k.labels, a.labels))
 ORDER BY j.queued_at LIMIT 1`

// refusingSQL finds the agents that reject job offers because they do not accept the scheduler's epoch. Rejections recorded under an
// earlier epoch count too, until the agent accepts a lease. Otherwise a quarantined agent would be missed, because it gets no new offers.
const refusingSQL = `
SELECT coalesce(array_agg(a.id::text ORDER BY a.id), '{}'), coalesce(max(r.generation), 0), coalesce(max(r.epoch), 0)
  FROM coordination.refused_orders r JOIN forge.agents a ON a.id = r.agent_id JOIN coordination.fence f ON f.role = 1 AND f.generation = r.generation
 WHERE r.times >= 3 AND a.link IS NOT NULL AND (r.epoch = f.epoch OR a.unaccepted > 0)`

// Jobs returns the findings about jobs that cannot start. It ignores database errors, which another check reports.
func Jobs(ctx context.Context, db *store.Store) []health.Finding {
	return append(refusing(ctx, db), unserved(ctx, db)...)
}

func unserved(ctx context.Context, db *store.Store) []health.Finding {
	var run, job string
	var labels []string
	var seconds float64
	var alive, fitting int
	if db.QueryRow(ctx, unservedSQL).Scan(&run, &job, &labels, &seconds, &alive, &fitting) != nil {
		return nil
	}
	f := health.Finding{
		Code: health.CodeNoAgentFits, Severity: health.SeverityWarning, Summary: "a job waits that no agent can take", Fix: "forgeyard run why " + run,
		Evidence: fmt.Sprintf("job %s of run %s has waited for %s", job, run, time.Duration(seconds)*time.Second),
	}
	switch {
	case alive == 0:
		f.Code, f.Severity, f.Summary = health.CodeNoAgent, health.SeverityFailure, "jobs wait and no agent is alive"
		f.Fix = "start an agent; to see when each was last seen: forgeyard agents"
	case fitting == 0 && len(labels) == 0:
		f.Evidence += "; every living agent is in a pool"
	case fitting == 0:
		f.Evidence += "; no living agent has the labels " + strings.Join(labels, ", ")
	default:
		f.Evidence += "; every agent that fits is draining or quarantined"
	}
	return []health.Finding{f}
}

func refusing(ctx context.Context, db *store.Store) []health.Finding {
	var agents []string
	var generation, epoch int64
	if db.QueryRow(ctx, refusingSQL).Scan(&agents, &generation, &epoch) != nil || len(agents) == 0 {
		return nil
	}
	return []health.Finding{{
		Code: health.CodeSchedulerRefused, Severity: health.SeverityFailure, Summary: "agents refuse the scheduler's orders",
		Evidence: fmt.Sprintf("a scheduler later than generation %d, epoch %d was seen by %s", generation, epoch, some(agents)),
		Fix:      fmt.Sprintf("move to a generation above every earlier one, for example: forgeyard cluster recover database --generation %d", generation+100),
	}}
}

// some lists the first few names.
func some(names []string) string {
	const shown = 5
	if len(names) <= shown {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
}
