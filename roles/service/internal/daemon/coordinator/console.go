// This file updates the console's stored domain name when the coordinator's settings or the cluster's members change.

package coordinator

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/plan"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// planConsole returns the work that updates the console's domain name in the database and in the
// hosts' orders. It returns nil if both are up to date. The state s must include all environments.
func (r *run) planConsole(g cluster.RoleGuard, view cluster.View, s record.Snapshot) loop.Work {
	if s.Console == nil && r.ConsoleName == "" {
		return nil
	}
	name := r.ConsoleName
	if owner := s.OwnerOf(name); owner != "" && owner != wire.ConsoleSite { // An environment already owns the domain name. Doctor reports this conflict.
		name = ""
	}
	var members []string
	for _, m := range view.Members {
		members = append(members, m.Node.String())
	}
	isFormer := func(d wire.Daemon) bool { return !slices.Contains(members, d.Node) }
	if s.ConsoleName() != name || name != "" && slices.ContainsFunc(s.Console.Domains[0].Daemons, isFormer) {
		return func(ctx, _ context.Context) error {
			defer r.rolloutsWake.Notify()
			return r.Store.Fenced(ctx, g, func(b *pgx.Batch) { record.QueueConsoleName(b, name, members) })
		}
	}
	if s.Console == nil {
		return nil
	}
	step := plan.ConsoleStep(s, termOf(g, view, r.clock.Since()))
	if step.Empty() {
		return nil
	}
	return func(ctx, _ context.Context) error { return r.storeStep(ctx, g, step) }
}
