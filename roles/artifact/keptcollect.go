// Garbage collection of the kept area: what no release, deployment or image needs is deleted after the grace period.

package artifact

import (
	"context"
	"math"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/artifact/model"
)

// The database lists what is needed, so that the tables of a newer build are honoured too.
const unneededSQL = `SELECT decode(substr(digest, length('sha256:') + 1), 'hex')
  FROM (SELECT 'sha256:' || encode(unnest($1::bytea[]), 'hex') EXCEPT SELECT forge.kept_blobs()) unneeded (digest)`

// These rows keep no blob and give no access any more, so deleting them needs no fence.
const forgetImagesSQL = `DELETE FROM forge.image_blobs b WHERE NOT forge.image_blob_needed(b)`

// collectKept continues a collection in the kept area, and adds to its report. The files of releases are marked once.
// Each batch of other old blobs is checked against the current rows, except for the releases that were marked. The
// sweep asks MayDelete, as for any other blob.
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
	if err := k.markReleases(ctx); err != nil {
		return err
	}
	defer func() { c.report = k.report }()
	return k.sweepAll(ctx)
}

// releasePage is how many releases are marked at a time. One release can have a thousand files.
const releasePage = 200

const (
	// A release can commit after the marking has passed its ordinal. The margin is far longer than a transaction may last.
	markedUntilSQL  = `SELECT to_json(coordination.clock() - interval '1 hour') #>> '{}'`
	skipMarkedSQL   = `SELECT set_config('forgeyard.releases_since', $1, true)`
	markReleasesSQL = `
WITH page AS (SELECT ordinal, CASE WHEN deleted_at IS NULL THEN files END AS files FROM forge.releases WHERE ordinal > $1 ORDER BY ordinal LIMIT $2)
SELECT count(*), coalesce(max(ordinal), $1), ARRAY(SELECT DISTINCT coalesce(f->>'digest', '') FROM page, jsonb_array_elements(files) f) FROM page`
)

// markReleases reads the digests of all releases' files.
func (c *collection) markReleases(ctx context.Context) error {
	err := c.cfg.DB.Batch(ctx, func(b *pgx.Batch) {
		b.Queue(markedUntilSQL).QueryRow(func(row pgx.Row) error { return row.Scan(&c.markedUntil) })
	})
	for after, count := int64(math.MinInt64), releasePage; err == nil && count == releasePage; {
		var digests []string
		err = c.cfg.DB.Batch(ctx, func(b *pgx.Batch) {
			b.Queue(markReleasesSQL, after, releasePage).QueryRow(func(row pgx.Row) error { return row.Scan(&count, &after, &digests) })
		})
		for _, text := range digests {
			if d, malformed := model.ParseDigest(text); malformed == nil { // any other text names no blob
				c.named.add(d)
			}
		}
		if err == nil {
			err = c.scope.Check()
		}
	}
	c.named.seal()
	return err
}
