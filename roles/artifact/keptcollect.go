// This file collects garbage in the kept area, the part of the store that holds the blobs of releases and deployments. Blobs that no release, deployment or
// image needs are deleted after the grace period.

package artifact

import (
	"context"
	"math"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/artifact/model"
)

// unneededSQL selects the blobs that nothing needs. It asks a function in the database,
// so that references in the tables of a newer build count too.
const unneededSQL = `SELECT decode(substr(digest, length('sha256:') + 1), 'hex')
  FROM (SELECT 'sha256:' || encode(unnest($1::bytea[]), 'hex') EXCEPT SELECT forge.kept_blobs()) unneeded (digest)`

// forgetImagesSQL deletes obsolete rows of pushed images. They no longer protect a blob or grant access to one, so it is harmless if a replaced collector
// deletes them.
const forgetImagesSQL = `DELETE FROM forge.image_blobs b WHERE NOT forge.image_blob_needed(b)`

// collectKept collects the garbage among the blobs of releases and deployments (the kept area), and adds to the report. It first marks the files of all
// releases as needed, once. Each batch of other old blobs is checked against the current rows, except for the releases that were marked. As for any other
// blob, nothing is deleted unless MayDelete allows it.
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
	// Only releases that are more than an hour old count as already scanned, because a new release can commit after the scan has passed its sequence number.
	// An hour is far longer than a transaction may last.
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
