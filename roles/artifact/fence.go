// This file uses PostgreSQL to guard garbage collection of the artifact store. A collector may not
// delete blobs once a newer collector has taken over, and must wait while a backup runs.

package artifact

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// fence is the generation and epoch of a garbage collection, which show which of two collections is newer. The generation is compared first.
type fence struct{ generation, epoch int64 }

// fenced is implemented by a Scope (a cluster-wide lock) that has an epoch, such as one acquired by
// Exclusively. A custom Scope has no epoch, so only its Check method can detect that the lock was lost.
type fenced interface{ fence() fence }

const (
	raiseFenceSQL = `
INSERT INTO forge.collection_fence AS f (generation, epoch) VALUES ($1, $2)
ON CONFLICT (singleton) DO UPDATE SET (generation, epoch) = ($1, $2) WHERE (f.generation, f.epoch) < ($1, $2)`
	fenceStandsSQL = `SELECT EXISTS (SELECT FROM forge.collection_fence WHERE (generation, epoch) = ($1, $2)),
       EXISTS (SELECT FROM forge.fleet_backup WHERE lease_until - coordination.clock() BETWEEN '0' AND '1 minute')`
)

// raiseFence records this collection's epoch in the database, which stops every earlier
// collection. A dry run skips that, because it deletes nothing.
func (c *collection) raiseFence(ctx context.Context) error {
	if c.report.DryRun {
		return nil
	}
	_, err := c.askFence(ctx, raiseFenceSQL)
	return err
}

// checkFence returns nil once garbage collection may delete blobs. It waits for a fleet backup in
// progress, because the backup's database dump may refer to a blob that has since become garbage.
func (c *collection) checkFence(ctx context.Context) error {
	for {
		if err := c.scope.Check(); err != nil {
			return err
		}
		if backingUp, err := c.askFence(ctx); err != nil || !backingUp {
			return err
		}
		if err := backoff.Sleep(ctx, time.Second); err != nil {
			return fmt.Errorf("wait for the fleet's backup: %w", err)
		}
	}
}

// askFence checks that this garbage collection's epoch is still current, and returns an error if not. It
// first runs the given SQL statements in the same batch, each with the generation as $1 and the epoch as $2.
func (c *collection) askFence(ctx context.Context, statements ...string) (backingUp bool, err error) {
	scope, ok := c.scope.(fenced)
	if !ok {
		return false, nil
	}
	own, stands := scope.fence(), false
	err = c.cfg.DB.Batch(ctx, func(b *pgx.Batch) {
		for _, sql := range statements {
			b.Queue(sql, own.generation, own.epoch)
		}
		b.Queue(fenceStandsSQL, own.generation, own.epoch).QueryRow(func(row pgx.Row) error { return row.Scan(&stands, &backingUp) })
	})
	switch {
	case err != nil:
		return false, fmt.Errorf("check that this garbage collection is still the current one: %w", err)
	case !stands:
		return false, cluster.ErrFenced.Because("the database no longer accepts this garbage collection (generation %d, epoch %d)", own.generation, own.epoch)
	}
	return backingUp, nil
}
