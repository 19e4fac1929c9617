// This file removes the files of deleted releases from publishers. The removal needs no epoch check: a
// deleted version is never published again, so a late removal by a former coordinator is harmless.

package coordinator

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// removal identifies a deleted release whose files must be removed from one publisher.
type removal struct{ Project, Version, Publisher string }

const (
	// removalsSQL selects the first pending removal of each publisher. It uses a skip scan of the index
	// instead of reading every row, because pruning releases can queue many removals at once.
	removalsSQL = `
WITH RECURSIVE head AS (
  (SELECT project, version, publisher FROM forge.removals WHERE open ORDER BY publisher, project, version LIMIT 1)
  UNION ALL
  SELECT n.* FROM head h, LATERAL (
    SELECT project, version, publisher FROM forge.removals WHERE open AND publisher > h.publisher ORDER BY publisher, project, version LIMIT 1) n)
SELECT * FROM head`
	ofRemoval = ` WHERE project = $1 AND version = $2 AND publisher = $3`
	// filesSQL selects a deleted release's files and the names of the project's channels. The names are
	// needed because the publisher may store a pointer to a release for each channel.
	filesSQL = `SELECT files, ARRAY(SELECT name FROM forge.channels WHERE project = $1) FROM forge.releases WHERE project = $1 AND version = $2`
)

// remove makes one attempt to remove a deleted release's files from a publisher. If another attempt is needed, it waits before it returns.
func (c *Coordinator) remove(ctx context.Context, g cluster.RoleGuard, r removal) error {
	var files []model.File
	var channels []string
	err := c.cfg.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		b.Queue(filesSQL, r.Project, r.Version).QueryRow(func(row pgx.Row) error { return row.Scan(&files, &channels) })
	})
	if err != nil {
		return err
	}
	failure := c.removeFiles(ctx, g, r, files, channels)
	if ctx.Err() != nil {
		return nil
	}
	again := failure != nil && !errors.Is(failure, model.ErrRefused)
	err = c.cfg.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		if failure == nil {
			b.Queue(`DELETE FROM forge.removals`+ofRemoval, r.Project, r.Version, r.Publisher)
		} else {
			b.Queue(`UPDATE forge.removals SET open = $4, detail = $5`+ofRemoval, r.Project, r.Version,
				r.Publisher, again, store.Text(failure.Error(), maxDetail))
		}
	})
	if failure != nil {
		c.cfg.Logger.Warn("the files of a deleted release were not removed", "release", r.Project+"/"+r.Version,
			"publisher", r.Publisher, "retried", again, "err", failure)
	}
	if again {
		_ = backoff.Sleep(ctx, maxBackoff)
	}
	return err
}

func (c *Coordinator) removeFiles(ctx context.Context, g cluster.RoleGuard, r removal, files []model.File, channels []string) error {
	publisher := c.cfg.Publishers[r.Publisher]
	remover, ok := publisher.(model.Remover)
	if !ok {
		return model.Refusef("the coordinator's daemon has no such publisher, or it cannot remove files")
	}
	// Also ask the publisher which release each channel points to, because the database may not know. A
	// channel may have stopped using this publisher, or the database may have been restored from a backup.
	for _, channel := range channels {
		a := attempt{Coordinator: c, ctx: ctx, calls: ctx, guard: g, p: &promotion{pointer: c.pointerOf(g, r.Project, channel)}}
		found, _, err := a.readPointer(publisher)
		if err != nil {
			return err
		}
		if found.Version == r.Version {
			return model.Refusef("at this publisher, the pointer of the channel %s/%s still names this release", r.Project, channel)
		}
	}
	if f, sums := checksums(files); sums != nil {
		files = append(files, f)
	}
	for _, f := range files {
		if err := g.Check(); err != nil {
			return err
		}
		// Scale the timeout by the file's size, because the publisher may read the file to verify that it belongs to this release.
		err := do(ctx, callTimeout+time.Duration(f.Size/slowestRate)*time.Second, func(ctx context.Context) error {
			return remover.RemoveFile(ctx, r.Project, r.Version, f)
		})
		if err != nil {
			return err
		}
	}
	return nil
}
