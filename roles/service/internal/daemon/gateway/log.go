// This file answers a host's requests about the log of a PostgreSQL.

package gateway

import (
	"context"
	"io"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/lineage"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

const orderedLogSQL = `
SELECT e.settings->'backup' FROM forge.host_orders o JOIN forge.environments e ON e.name = o.environment
 WHERE (o.host, o.environment) = ($1, $2) AND o.wanted->>'log' = e.settings->'backup'->>'repository'`

// openLog gives the secrets of a repository to the host that stores its log, or that renews a mark beside it.
func (g *Gateway) openLog(ctx context.Context, host, environment string) (io.ReadCloser, error) {
	var backups []model.Backup
	err := g.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Column(b, &backups, orderedLogSQL, host, store.Text(environment, 256))
	})
	if err != nil {
		return nil, err
	}
	if len(backups) == 0 {
		return g.openMarks(ctx, host, environment)
	}
	repository, err := g.repository(ctx, environment, backups[0])
	if err != nil {
		return nil, err
	}
	return openJSON(repository)
}

const (
	newestMigrationSQL = `
SELECT coalesce(max(id COLLATE "C"), '') FROM forge.rollouts WHERE progress->'phases' @> '[{"phase": "before"}]'`
	recordedLogSQL = `SELECT coalesce((SELECT last_backup->'log' FROM forge.environments WHERE name = $1), '{}')`
)

// openMigrations tells the host that restores a moment which migrations the data had by then.
func (g *Gateway) openMigrations(
	ctx context.Context, host, environment, rollout string, at time.Time,
) (io.ReadCloser, error) {
	source, err := g.sourceOf(ctx, host, environment, wire.Replay{Rollout: rollout})
	if err != nil {
		return nil, err
	}
	var known wire.Migrations
	var log record.Log
	batch := func(fill func(*pgx.Batch)) error { return g.Store.Batch(ctx, fill) }
	err = batch(func(b *pgx.Batch) {
		query.Row(b, &known.Newest, newestMigrationSQL)
		query.Row(b, &log, recordedLogSQL, source)
	})
	if err != nil {
		return nil, err
	}
	known.Histories = log.Histories()
	if known.Marks, err = lineage.ReadMarks(batch, source, at); err != nil {
		g.Logger.Warn("cannot read which migrations a moment contains, so its time will decide that",
			"environment", source, "err", err)
	}
	return openJSON(known)
}

// storableLog shortens the lists of a result, and returns its texts, which the caller must sanitize.
func storableLog(r *wire.LogResult) (texts []*string) {
	r.Spans = r.Spans[:min(len(r.Spans), wire.MaxSpans)]
	r.Unlogged = r.Unlogged[:min(len(r.Unlogged), wire.MaxUnlogged)]
	for i := range r.Spans {
		texts = append(texts, &r.Spans[i].History)
	}
	for i := range r.Unlogged {
		texts = append(texts, &r.Unlogged[i])
	}
	texts = append(texts, &r.Settings)
	return append(texts, &r.Point.ID, &r.Point.Version, &r.Point.Migrations, &r.Point.DiscardedBy, &r.Point.Database)
}
