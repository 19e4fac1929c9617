// This file collects garbage in the kept area, the part of the store that holds the blobs of releases and deployments. Blobs that no release, deployment or
// image needs are deleted after the grace period.

package artifact

import (
	"context"
	"math"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/artifact/model"
)

// unneededSQL selects the unreferenced blobs among $1. It calls forge.kept_blobs, so that it also sees
// references in tables added by a newer Forgeyard version.
const unneededSQL = `SELECT decode(substr(digest, length('sha256:') + 1), 'hex')
  FROM (SELECT 'sha256:' || encode(unnest($1::bytea[]), 'hex') EXCEPT SELECT forge.kept_blobs()) unneeded (digest)`

// forgetImagesSQL deletes obsolete rows about pushed images. It is harmless even if a superseded
// garbage collector runs it, because those rows no longer protect a blob or grant access to one.
const forgetImagesSQL = `DELETE FROM forge.image_blobs b WHERE NOT forge.image_blob_needed(b)`

// collectKept deletes the unreferenced blobs in the kept area, which holds releases and deployments, and updates
// the report. It first marks the files of all releases as needed. It then checks the other old blobs against the
// database in batches, skipping the releases that it has marked. Nothing is deleted unless MayDelete allows it.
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

// releasePage is how many releases the garbage collector reads in one query of its mark phase. One release can have a thousand files.
const releasePage = 200

const (
	// Treat a release as already scanned only if it is more than an hour old. A newer one may have committed
	// after the scan passed its sequence number. An hour is far longer than any transaction may last.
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
			if d, malformed := model.ParseDigest(text); malformed == nil { // Skip a text that is not a digest, because it cannot name a blob.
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
