// This file deletes old rollouts, and the reports of hosts that have left. Receipts stay.

package coordinator

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
)

const (
	pruneEvery = time.Minute
	pruneBatch = 500
	// Pruning never deletes an environment's most recent rollouts (keptRollouts of them). Nor does it delete the most
	// recent ones that went live (keptDecisions of them), which are needed for rollbacks and for following a channel.
	keptRollouts, keptDecisions = 50, 20
)

// forgetSQL deletes the reports of the given hosts for an environment, if the reports show nothing deployed. It
// skips locked rows, to avoid a deadlock with a daemon that is storing a report. The next pruning deletes them.
const forgetSQL = `
DELETE FROM forge.host_reports WHERE (host, environment) IN (
  SELECT host, environment FROM forge.host_reports r
   WHERE environment = $1 AND host = ANY ($2) AND NOT report ? 'serving' AND NOT report ? 'number' FOR UPDATE SKIP LOCKED)`

// pruneSQL deletes old rollouts. It always keeps the last rollout that went live in each environment,
// even a deleted environment. That row ensures that the environment's rollout numbers keep rising.
// It also keeps the last restore, which says what the data contains, and the last one from another environment, which
// package exposure reads.
const pruneSQL = `
WITH old AS (
  SELECT r.id FROM forge.environments e, LATERAL (
         SELECT id, state, finished_at, row_number() OVER (ORDER BY ordinal DESC) AS place, count(number) OVER (ORDER BY ordinal DESC) AS decisions,
                restored, count(*) FILTER (WHERE restored) OVER (ORDER BY ordinal DESC) AS restores
           FROM forge.rollouts, LATERAL (SELECT (state = 'live' AND restore->>'action' = 'restore') IS TRUE AS restored) kind WHERE environment = e.name) r
   WHERE e.name = ANY (ARRAY(SELECT DISTINCT environment FROM forge.rollouts WHERE finished_at < (SELECT coordination.clock()) - $1::interval))
     AND r.finished_at < coordination.clock() - $1::interval AND r.id IS DISTINCT FROM e.live
     AND (e.deleted OR r.place > $2 AND (r.state <> 'live' OR r.decisions > $3))
     AND (e.deleted OR r.state <> 'live' OR r.id <> ALL (forge.return_targets(e.name)))
     AND (e.deleted OR NOT r.restored OR r.restores > 1)
     AND r.id IS DISTINCT FROM (SELECT id FROM forge.rollouts WHERE environment = e.name AND state = 'live'
                                   AND restore->>'of' <> environment ORDER BY ordinal + 0 DESC LIMIT 1)
     AND NOT EXISTS (SELECT FROM forge.host_orders o WHERE o.environment = e.name AND r.id IN (o.wanted->>'live', o.wanted->>'rollout'))
   LIMIT $4),
gone AS (DELETE FROM forge.rollouts WHERE id IN (TABLE old) RETURNING 1)
SELECT count(*) FROM gone`

// prune deletes one batch of old rollouts if pruning is due.
func (r *run) prune(ctx context.Context, g cluster.RoleGuard, s record.Snapshot) error {
	if time.Since(r.prunedAt) < pruneEvery {
		return nil
	}
	deleted := 0
	err := r.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		for _, e := range s.Environments {
			for host, report := range e.Reports {
				if _, ordered := e.Orders[host]; !ordered && report.Idle() {
					b.Queue(forgetSQL, e.Name, []string{host})
				}
			}
		}
		if r.Retention > 0 {
			query.Row(b, &deleted, pruneSQL, r.Retention, keptRollouts, keptDecisions, pruneBatch)
		}
		record.QueueSecretExpiry(b)
	})
	if deleted < pruneBatch {
		r.prunedAt = time.Now()
	}
	return err
}
