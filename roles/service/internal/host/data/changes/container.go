// This file is the source for a PostgreSQL in a container, whose WAL the host stores itself.

package changes

import (
	"context"
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/backup"
)

// catchUpLimit is how long a search waits for the bucket to have the last commits.
const catchUpLimit = 10 * time.Second

// Visitor is the type of [Source.Visit].
type Visitor func(ctx context.Context, at restorepoint.Moment, use func(pglog.Server) error) error

type container struct {
	wal     *backup.WAL
	store   pglog.Store
	history pglog.History
	visit   Visitor
}

// InContainer returns the source of an environment's own WAL.
func InContainer(ctx context.Context, wal *backup.WAL, visit Visitor) (Source, error) {
	store, history, err := wal.Stored(ctx)
	return container{wal, store, history, visit}, err
}

func (c container) Live() (pglog.Server, error) {
	shipment, err := c.wal.Running()
	if err != nil {
		return pglog.Server{}, err
	}
	return shipment.Server(), nil
}

func (c container) History() string { return c.history.ID }

func (c container) Point(ctx context.Context) (point restorepoint.Moment, err error) {
	ctx, cancel := context.WithTimeout(ctx, catchUpLimit)
	defer cancel()
	shipment, err := c.wal.Running()
	if err == nil {
		point, err = backup.Mark(ctx, shipment, "")
	}
	if point.Time = time.Now(); err != nil {
		return point, fmt.Errorf("the bucket does not have the present data: %w", err)
	}
	return point, nil
}

func (c container) Relations(ctx context.Context) []pglog.Relation { return c.wal.LearnRelations(ctx) }

func (c container) Commits(ctx context.Context, s pglog.Search, visit func(pglog.Commit)) (pglog.Searched, error) {
	return pglog.ReadCommits(ctx, c.store, c.history, s, visit)
}

func (c container) Tuples(ctx context.Context, at []pglog.Position) ([]pglog.Commit, error) {
	return pglog.ReadTuples(ctx, c.store, c.history, at)
}

func (c container) Visit(ctx context.Context, at restorepoint.Moment, use func(pglog.Server) error) error {
	return c.visit(ctx, at, use)
}
