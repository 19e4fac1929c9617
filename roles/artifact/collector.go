// This file implements garbage collection, which deletes blobs that no row has referenced for a grace period.

package artifact

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/internal/parallel"
)

// These are the default and minimum ages at which an unreferenced blob may be deleted. Put guarantees that a blob
// survives for the duration Fresh, but may reuse a copy that is already that old. The minimum is therefore twice Fresh.
const (
	DefaultGrace = 24 * time.Hour
	MinGrace     = 2 * Fresh
)

// CollectorConfig holds a Collector's dependencies and settings.
type CollectorConfig struct {
	Store Store
	DB    Database
	Node  string        // this daemon's name, which appears in the reports
	Begin Begin         // acquires the cluster-wide lock that excludes other collections
	Grace time.Duration // defaults to DefaultGrace; at least MinGrace
	Every time.Duration // the interval between the runs of Loop; defaults to 6 h

	// SpareKept makes garbage collection skip the part of the artifact store that holds release files. It
	// is set when that part has blobs that the database does not list.
	SpareKept bool

	Logger *slog.Logger // if nil, nothing is logged
}

// Collector collects garbage. It is safe for concurrent use. Only one collection runs in the fleet at a time, and its
// report is stored so that every daemon can show it.
type Collector struct {
	cfg CollectorConfig
}

// NewCollector validates the configuration and returns a Collector.
func NewCollector(cfg CollectorConfig) (*Collector, error) {
	if cfg.Grace == 0 {
		cfg.Grace = DefaultGrace
	}
	if cfg.Grace < MinGrace {
		return nil, fmt.Errorf("collector: a grace period of %s is below the minimum of %s, so blobs that are just being stored could be deleted",
			cfg.Grace, MinGrace)
	}
	if cfg.Every == 0 {
		cfg.Every = 6 * time.Hour
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	return &Collector{cfg: cfg}, nil
}

// Loop runs garbage collection periodically until ctx is cancelled. It skips a round if another daemon
// is already collecting, because all daemons share one artifact store.
func (c *Collector) Loop(ctx context.Context) {
	t := time.NewTicker(c.cfg.Every)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		r, err := c.Collect(ctx, false)
		if !heldElsewhere(err) {
			actors.ReportEvery(ctx, c.cfg.Every, err)
		}
		switch {
		case err == nil:
			c.cfg.Logger.Info("collected garbage", "blobs", r.Blobs, "deleted", r.Deleted, "reclaimed", r.Reclaimed)
		case ctx.Err() == nil && !heldElsewhere(err):
			c.cfg.Logger.Warn("garbage collection failed", "error", err)
		}
	}
}

// Collect runs one garbage collection under the cluster-wide lock. A dry run deletes nothing. It returns
// exclusive.ErrHeld while another collection runs, FENCED if it loses the lock, and any error of the store or
// the database. Even after an error, the report lists what was deleted.
func (c *Collector) Collect(ctx context.Context, dryRun bool) (r model.Report, err error) {
	scope, err := c.cfg.Begin(ctx)
	if err != nil {
		return model.Report{}, fmt.Errorf("collect garbage: %w", err)
	}
	defer func() {
		// Release the cluster-wide lock even if ctx is cancelled, or no other process could collect until this one exits.
		free, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
		defer cancel()
		if failed := scope.Complete(free); failed != nil {
			err = errors.Join(err, fmt.Errorf("release the garbage collection lock: %w", failed))
		}
	}()
	run := &collection{cfg: c.cfg, scope: scope, report: model.Report{DryRun: dryRun}, garbageSQL: unreferencedSQL}
	if err := run.run(ctx); err != nil {
		return run.report, fmt.Errorf("collect garbage: %w", err)
	}
	if !dryRun {
		err = c.note(ctx, run.report)
	}
	return run.report, err
}

// These are the batch sizes of garbage collection.
const (
	markPage  = 5000 // the number of references that are read at a time
	sweepPage = 2000 // the number of unreferenced blobs that are rechecked and deleted at a time
)

// collection is the state of one run of the collector.
type collection struct {
	cfg    CollectorConfig
	scope  Scope
	named  references
	cutoff time.Time // newer blobs are kept
	report model.Report
	batch  []Blob // the blobs that appear to be garbage, and will be checked again before they are deleted

	garbageSQL string // query that filters a list of digests to those that are still garbage
	// markedUntil tracks the mark phase: the files of all releases created up to this time are marked as
	// in use. It is "" if this collection does not cover release files.
	markedUntil string
}

func (c *collection) run(ctx context.Context) error {
	now, err := c.cfg.Store.Now(ctx)
	if err != nil {
		return err
	}
	c.report.At, c.cutoff = now, now.Add(-c.cfg.Grace)
	// Even in a dry run, check that no other running copy of the cluster uses the store. Otherwise blobs that the other copy needs would be reported as
	// garbage.
	if err := MayDelete(ctx, c.cfg.Store); err != nil {
		return err
	}
	if err := c.raiseFence(ctx); err != nil {
		return err
	}
	if err := c.mark(ctx); err != nil {
		return err
	}
	if err := c.sweepAll(ctx); err != nil {
		return err
	}
	return c.collectKept(ctx)
}

// sweepAll deletes the store's unreferenced blobs, and then the temporary files that interrupted calls have left.
func (c *collection) sweepAll(ctx context.Context) error {
	err := c.cfg.Store.List(ctx, model.Digest{}, func(b Blob) error {
		c.report.Blobs++
		c.report.Bytes += b.Size
		if b.Modified.After(c.cutoff) || c.named.has(b.Digest) {
			return nil
		}
		c.batch = append(c.batch, b)
		if len(c.batch) < sweepPage {
			return nil
		}
		return c.sweep(ctx)
	})
	if err == nil {
		err = c.sweep(ctx)
	}
	if err != nil || c.report.DryRun {
		return err
	}
	if err := c.checkFence(ctx); err != nil {
		return err
	}
	leftovers, err := c.cfg.Store.Tidy(ctx, c.cutoff)
	c.report.Leftovers += leftovers
	return err
}

// mark reads the set of referenced blobs from the database, page by page. It can miss a reference that is added during the scan.
// That is safe: references are added only to blobs stored within the last [Fresh], and such blobs are too new to be collected.
func (c *collection) mark(ctx context.Context) error {
	for _, sql := range markSQL {
		var a, b string
		for more := true; more; {
			if err := c.scope.Check(); err != nil {
				return err
			}
			page := 0
			err := c.cfg.DB.Batch(ctx, func(q *pgx.Batch) {
				q.Queue(sql, a, b, markPage).Query(func(rows pgx.Rows) error {
					for rows.Next() {
						var digest []byte
						if err := rows.Scan(&a, &b, &digest); err != nil {
							return err
						}
						c.named.add(model.Digest(digest))
						page++
					}
					return rows.Err()
				})
			})
			if err != nil {
				return err
			}
			more = page == markPage
		}
	}
	c.named.seal()
	return nil
}

// sweep deletes the unreferenced blobs in the current batch. It first checks again that no database
// row refers to them. The artifact store's Delete method also rechecks each blob's age.
func (c *collection) sweep(ctx context.Context) error {
	batch := c.batch
	c.batch = c.batch[:0]
	garbage, err := c.unreferenced(ctx, batch)
	if err != nil {
		return err
	}
	if err := MayDelete(ctx, c.cfg.Store); err != nil {
		return err
	}
	batch = slices.DeleteFunc(batch, func(b Blob) bool { return !garbage[b.Digest] })
	if c.report.DryRun {
		for _, b := range batch {
			c.report.Garbage++
			c.report.Reclaimed += b.Size
		}
		return nil
	}
	atOnce := 1
	if _, remote := c.cfg.Store.(*s3Store); remote {
		atOnce = parallel.Requests
	}
	for some := range slices.Chunk(batch, atOnce) {
		if err := c.delete(ctx, some); err != nil {
			return err
		}
	}
	return nil
}

// delete checks once that this collector has not been replaced, and then deletes the blobs concurrently.
func (c *collection) delete(ctx context.Context, blobs []Blob) error {
	c.report.Garbage += int64(len(blobs))
	if err := c.checkFence(ctx); err != nil {
		return err
	}
	gone := make([]bool, len(blobs))
	err := parallel.Each(ctx, len(blobs), len(blobs), func(ctx context.Context, i int) (err error) {
		gone[i], err = c.cfg.Store.Delete(ctx, blobs[i].Digest, c.cutoff)
		return err
	})
	for i, b := range blobs {
		if gone[i] {
			c.report.Deleted++
			c.report.Reclaimed += b.Size
		}
	}
	return err
}

func (c *collection) unreferenced(ctx context.Context, batch []Blob) (map[model.Digest]bool, error) {
	if len(batch) == 0 {
		return nil, nil
	}
	digests := make([][]byte, len(batch))
	for i := range batch {
		digests[i] = batch[i].Digest.Bytes()
	}
	garbage := map[model.Digest]bool{}
	err := c.cfg.DB.Batch(ctx, func(q *pgx.Batch) {
		if c.markedUntil != "" {
			q.Queue(skipMarkedSQL, c.markedUntil)
		}
		q.Queue(c.garbageSQL, digests).Query(func(rows pgx.Rows) error {
			for rows.Next() {
				var digest []byte
				if err := rows.Scan(&digest); err != nil {
					return err
				}
				garbage[model.Digest(digest)] = true
			}
			return rows.Err()
		})
	})
	return garbage, err
}
