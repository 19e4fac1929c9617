// This file implements the example module: a table, a role that writes it under its fence, a route that reads it on any daemon, and a finding.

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
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/module"
)

//go:embed *.sql
var schema embed.FS

// counterRead is the module's own permission: forgeyard token issue --permission counter.read.
const counterRead access.Permission = "counter.read"

type counter struct{ daemon.Host }

func counterModule(h daemon.Host) (daemon.Module, error) {
	c, wake := counter{h}, module.NewWake()
	h.Bus.Subscribe(events.Work, wake.Notify) // also count as soon as there is work for the scheduler
	return daemon.Module{
		Name:       "counter",
		Migrations: schema,
		RoleName:   "Counter",
		Role: &actors.RoleSpec{
			Role:      fsm.FirstCustomRole,
			Reconcile: c.reconcile,
			Loops:     []actors.Loop{h.Loop("count", wake, c.count)},
		},
		Findings:    c.findings,
		Permissions: []access.Permission{counterRead},
		Routes:      []access.Route{{Method: http.MethodGet, Pattern: "/v1/counter", Permission: counterRead, Handler: http.HandlerFunc(c.serve)}},
	}, nil
}

const totalSQL = `SELECT coalesce(sum(count), 0) FROM counter.ticks`

// reconcile runs when this daemon takes over the role, and reads the state that earlier owners left. They are fenced off by now, and can no longer write.
func (c counter) reconcile(ctx context.Context, g cluster.RoleGuard) (string, error) {
	var total int64
	err := c.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		b.Queue(totalSQL).QueryRow(func(row pgx.Row) error { return row.Scan(&total) })
	})
	return fmt.Sprintf("continuing from %d", total), err
}

// count performs one step on the daemon that runs the role, and returns the delay until the next step.
func (c counter) count(ctx context.Context, g cluster.RoleGuard) (time.Duration, error) {
	return 200 * time.Millisecond, c.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		b.Queue(`INSERT INTO counter.ticks AS t (node) VALUES ($1) ON CONFLICT (epoch) DO UPDATE SET count = t.count + 1`, g.Owner().String())
	})
}

// findings is what forgeyard cluster doctor shows for this module.
func (c counter) findings(ctx context.Context) []health.Finding {
	var owners int
	if err := c.Store.QueryRow(ctx, `SELECT count(DISTINCT node) FROM counter.ticks`).Scan(&owners); err != nil || owners < 2 {
		return nil // Doctor has its own check for an unreachable database.
	}
	return []health.Finding{{Code: "COUNTER-001", Severity: health.SeverityNote, Summary: fmt.Sprintf("%d daemons have counted", owners)}}
}

func (c counter) serve(w http.ResponseWriter, r *http.Request) {
	var total int64
	if err := c.Store.QueryRow(r.Context(), totalSQL).Scan(&total); err != nil {
		access.WriteError(w, err)
		return
	}
	access.WriteJSON(w, http.StatusOK, map[string]int64{"total": total})
}
