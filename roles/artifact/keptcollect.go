// Garbage collection of the kept area: what no release, deployment or image needs is deleted after the grace period.

package artifact

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// The database lists what is needed, so that the tables of a newer build are honoured too.
const unneededSQL = `SELECT d FROM unnest($1::bytea[]) d
 WHERE 'sha256:' || encode(d, 'hex') IN (SELECT 'sha256:' || encode(unnest($1::bytea[]), 'hex') EXCEPT SELECT forge.kept_blobs())`

// These rows keep no blob and give no access any more, so deleting them needs no fence.
const forgetImagesSQL = `DELETE FROM forge.image_blobs b WHERE NOT forge.image_blob_needed(b)`

// collectKept continues a collection in the kept area, and adds to its report. There is no marking: each batch
// of old blobs is checked against the rows of that moment. The sweep asks MayDelete, as for any other blob.
func (c *collection) collectKept(ctx context.Context) error {
	if !c.report.DryRun {
		if err := c.cfg.DB.Batch(ctx, func(b *pgx.Batch) { b.Queue(forgetImagesSQL) }); err != nil {
			return err
		}
	}
	if _, ok := c.cfg.Store.(builtin); !ok || c.cfg.SpareKept {
		return nil
	}
	area, err := keptArea(c.cfg.Store)
	if err != nil {
		return err
	}
	k := &collection{cfg: c.cfg, scope: c.scope, cutoff: c.cutoff, report: c.report, garbageSQL: unneededSQL}
	k.cfg.Store = area
	defer func() { c.report = k.report }()
	return k.sweepAll(ctx)
}
