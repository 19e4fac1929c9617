// This file cleans up the local Git mirrors. Every daemon does that, because a former coordinator keeps its mirrors, and
// any daemon may fetch one for the console.

package coordinator

import (
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// TidyMirrors periodically cleans up this daemon's mirrors until ctx is cancelled.
func (c *Coordinator) TidyMirrors(ctx context.Context) error {
	for backoff.Sleep(ctx, pruneEvery) == nil {
		held := c.Git.Repositories()
		if len(held) == 0 {
			continue
		}
		var gone []int64 // the removed repositories; the list stays empty while PostgreSQL is unavailable
		unread := c.Store.Batch(ctx, func(b *pgx.Batch) {
			query.Column(b, &gone, `SELECT unnest($1::bigint[]) EXCEPT SELECT id FROM forge.repositories WHERE removed_at IS NULL`, held)
		})
		err := c.Git.Tidy(ctx, func(id int64) bool { return slices.Contains(gone, id) })
		actors.ReportEvery(ctx, pruneEvery, errors.Join(unread, err))
	}
	return nil
}
