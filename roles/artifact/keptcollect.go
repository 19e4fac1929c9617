// This file collects garbage in the kept area, the part of the store that holds the blobs of releases and deployments. Blobs that no release, deployment or
// image needs are deleted after the grace period.

package artifact

import (
	"context"
	"math"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/artifact/model"
)

// unneededSQL selects the blobs in $1 that nothing references. It gets the references from the SQL
// function forge.kept_blobs, which also covers any tables that a newer Forgeyard version has added.
const unneededSQL = `SELECT decode(substr(digest, length('sha256:') + 1), 'hex')
  FROM (SELECT 'sha256:' || encode(unnest($1::bytea[]), 'hex') EXCEPT SELECT forge.kept_blobs()) unneeded (digest)`

// forgetImagesSQL deletes the rows of forge.image_blobs that are no longer needed. Such rows neither keep a blob from
// deletion nor grant access to it. The statement is therefore safe even if the garbage collector has lost its role.
const forgetImagesSQL = `DELETE FROM forge.image_blobs b WHERE NOT forge.image_blob_needed(b)`

// collectKept garbage-collects the part of the artifact store that holds releases and deployment bundles, and updates
// the report. It first marks the files of all releases as needed. It then asks the database, in batches, whether
// anything else references the remaining old blobs. It deletes those that nothing references, if MayDelete allows it.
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
	// A later scan may skip only releases that were over an hour old at this scan. A newer release may have been
	// missed, because its transaction had not committed yet. No transaction may last anywhere near an hour.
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
