// This file deletes old database rows and cancels orphaned runs. A run is orphaned if a previous
// coordinator submitted it after its build had already finished.

package coordinator

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	"github.com/forgeyard/forgeyard/roles/internal/query"
)

const (
	housekeepingEvery = 5 * time.Second
	pruneEvery        = 10 * time.Minute
	pruneBatch        = 1000 // the maximum number of rows that one transaction deletes from a table
)

// lateRunsSQL finds runs that were submitted after their build had finished. Submitting a run does not check
// the coordinator's epoch, so a coordinator that was paused and replaced can still submit one when it resumes.
const lateRunsSQL = `
SELECT b.id, u.id, r.name, b.reason FROM forge.builds b JOIN forge.repositories r ON r.id = b.repository_id
  JOIN forge.runs u ON (u.submitted_by, u.idempotency_key) = ('` + callerMeans + `:' || r.name, 'build:' || b.id)
 WHERE b.finished_at > (SELECT coordination.clock()) - interval '1 day' AND b.plan IS NOT NULL AND b.run_id IS NULL`

func (c *Coordinator) newHousekeeping() loop.Step {
	var prunedAt time.Time
	return func(ctx context.Context, g cluster.RoleGuard) (time.Duration, error) {
		if c.hasRepositories.Load() {
			if err := c.cancelLateRuns(ctx, g); err != nil {
				return 0, err
			}
		}
		if c.Now().Sub(prunedAt) < pruneEvery || c.readOnly() {
			return housekeepingEvery, nil
		}
		more, err := c.prune(ctx, g)
		if err == nil && !more {
			prunedAt = c.Now()
		}
		return poll, err
	}
}

func (c *Coordinator) cancelLateRuns(ctx context.Context, g cluster.RoleGuard) error {
	var late []struct{ Build, Run, Repository, Reason string }
	if err := c.fenced(ctx, g, func(b *pgx.Batch) { query.Structs(b, &late, lateRunsSQL) }); err != nil {
		return err
	}
	for _, l := range late {
		if err := c.cancelRun(ctx, g, repository{Name: l.Repository}, l.Run, l.Reason); err != nil {
			return err
		}
		if err := c.fenced(ctx, g, func(b *pgx.Batch) { b.Queue(`UPDATE forge.builds SET run_id = $2 WHERE id = $1`, l.Build, l.Run) }); err != nil {
			return err
		}
	}
	return nil
}

// prune deletes one batch of old rows, and reports whether there may be more.
func (c *Coordinator) prune(ctx context.Context, g cluster.RoleGuard) (more bool, err error) {
	var builds, statuses, sources int64
	err = c.fenced(ctx, g, func(b *pgx.Batch) {
		queuePruneSources(b, &sources)
		if c.Retention > 0 {
			query.Affected(b, &builds, `DELETE FROM forge.builds WHERE id IN (
				SELECT id FROM forge.builds WHERE finished_at < (SELECT coordination.clock()) - $1::interval LIMIT $2)`, c.Retention, pruneBatch)
			query.Affected(b, &statuses, `DELETE FROM forge.statuses WHERE ctid IN (
				SELECT ctid FROM forge.statuses WHERE changed_at < (SELECT coordination.clock()) - $1::interval LIMIT $2)`, c.Retention, pruneBatch)
		}
		// Stop sending a removed repository's commit statuses an hour after its removal.
		const removed = `SELECT id FROM forge.repositories WHERE removed_at < coordination.clock() - interval '1 hour'`
		b.Queue(`UPDATE forge.statuses SET due_at = NULL WHERE due_at IS NOT NULL AND repository_id IN (` + removed + `)`)
		// If a removed repository was restricted to an agent pool, keep its newest row. Otherwise a user with
		// limited permissions could lift the restriction by adding the repository again.
		b.Queue(`DELETE FROM forge.repositories r WHERE id IN (` + removed + `) AND NOT EXISTS (SELECT FROM forge.builds b WHERE b.repository_id = r.id)
			AND (coalesce(rights->>'pool', '') = '' OR EXISTS (SELECT FROM forge.repositories n WHERE lower(n.name) = lower(r.name) AND n.id > r.id))`)
	})
	if err != nil {
		return false, err
	}
	return max(builds, statuses, sources) == pruneBatch, nil
}
