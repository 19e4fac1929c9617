// The module: a table, a role that writes it under its fence, and a route that reads it on any daemon.

package main

import (
	"context"
	"embed"
	"fmt"
	"net/http"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/fsm"
)

//go:embed *.sql
var schema embed.FS

type counter struct{ daemon.Host }

func counterModule(h daemon.Host) (daemon.Module, error) {
	c := counter{h}
	return daemon.Module{
		Name:       "counter",
		Migrations: schema,
		Role: &actors.RoleSpec{
			Role:      fsm.FirstCustomRole,
			Raise:     h.Store.RaiseFence,
			Reconcile: c.reconcile,
			Loops:     []actors.Loop{{Name: "count", Run: c.count}},
		},
		Routes: []access.Route{{Method: http.MethodGet, Pattern: "/v1/counter", Permission: access.ClusterRead, Handler: http.HandlerFunc(c.serve)}},
	}, nil
}

const totalSQL = `SELECT coalesce(sum(count), 0) FROM counter.ticks`

// reconcile reads what earlier owners left. The fence is raised by now, so they can write no more.
func (c counter) reconcile(ctx context.Context, g cluster.RoleGuard) (string, error) {
	var total int64
	err := c.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		b.Queue(totalSQL).QueryRow(func(row pgx.Row) error { return row.Scan(&total) })
	})
	return fmt.Sprintf("continuing from %d", total), err
}

// count runs on the role's owner until its guard is revoked, which cancels ctx.
func (c counter) count(ctx context.Context, g cluster.RoleGuard) error {
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	for {
		err := c.Store.Fenced(ctx, g, func(b *pgx.Batch) {
			b.Queue(`INSERT INTO counter.ticks AS t (node) VALUES ($1) ON CONFLICT (epoch) DO UPDATE SET count = t.count + 1`, g.Owner().String())
		})
		if err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

func (c counter) serve(w http.ResponseWriter, r *http.Request) {
	var total int64
	if err := c.Store.QueryRow(r.Context(), totalSQL).Scan(&total); err != nil {
		access.WriteError(w, err)
		return
	}
	access.WriteJSON(w, http.StatusOK, map[string]int64{"total": total})
}
