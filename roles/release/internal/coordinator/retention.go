// This file implements the setting retention.releases, which deletes old releases as `release prune` does.

package coordinator

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	"github.com/forgeyard/forgeyard/roles/internal/query"
)

const (
	retentionEvery = time.Minute
	retentionBatch = 100
)

// expiredSQL deletes expired releases, except each project's newest. It looks them up by creation time, so it reads no rows
// if none has expired. To avoid deadlocks, it locks them in order of their ordinals, as a request to prune releases does.
const expiredSQL = `
SELECT project || ' ' || version FROM (
  SELECT project, version FROM (
    SELECT * FROM (SELECT project, version, ordinal FROM forge.releases
                    WHERE deleted_at IS NULL AND created_at <= (SELECT coordination.clock()) - $1::interval ORDER BY created_at OFFSET 0) r
     WHERE ordinal < (SELECT n.ordinal FROM forge.releases n WHERE n.project BETWEEN r.project AND r.project AND n.deleted_at IS NULL
                       ORDER BY n.project DESC, n.ordinal DESC LIMIT 1)
       AND forge.release_needed(project, version, true) IS NULL LIMIT $2) oldest
   ORDER BY ordinal OFFSET 0) expired
 WHERE forge.delete_release(project, version, true, 'retention') IS NULL`

// RetentionLoop returns the loop that deletes the releases which are older than age, and which nothing needs.
func (c *Coordinator) RetentionLoop(age time.Duration) actors.Loop {
	step := func(ctx context.Context, g cluster.RoleGuard) (time.Duration, error) {
		if access.Write.BlockedBy(c.cfg.Cluster.View().Maintenance) {
			return retentionEvery, nil
		}
		var deleted []string
		err := c.cfg.Store.Fenced(ctx, g, func(b *pgx.Batch) {
			query.AvoidSorts(b)
			query.Column(b, &deleted, expiredSQL, age, retentionBatch)
		})
		if err != nil || len(deleted) == 0 {
			return retentionEvery, err
		}
		c.cfg.Logger.Info("old releases were deleted", "releases", deleted)
		c.cfg.Changed()
		c.Wake() // Wake the coordinator, which removes the deleted releases' files from the publishers.
		return poll, nil
	}
	cfg := loop.Config{Name: "release retention", Wake: loop.NewWake(), Retry: retentionEvery, Writable: c.cfg.Store.Writable, Logger: c.cfg.Logger, Step: step}
	return actors.Loop{Name: cfg.Name, Run: cfg.Run}
}
