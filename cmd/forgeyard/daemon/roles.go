// Roles: the coordination service, and the actor system that supervises the modules' roles and services.

package daemon

import (
	"context"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/reconcile"
	"github.com/forgeyard/forgeyard/fsm"
)

// startRoles begins to follow the committed views. The reporter is set before
// the backend's first ping can carry a report.
func (d *Daemon) startRoles(context.Context) error {
	specs := d.runnable()
	roles := make([]fsm.Role, len(specs))
	for i, s := range specs {
		roles[i] = s.Role
	}
	d.service = cluster.NewService(cluster.ServiceConfig{
		Backend: d.backend, Tracer: d.meters.guards, Logger: d.log, Now: d.out.Now, Exit: d.out.Exit, Roles: roles,
	})
	report := func() cluster.HealthReport { return d.report(roles) }
	d.backend.SetReporter(report)
	d.planner = actors.NewPlacement(d.self.Node, d.out.Now)
	d.observe(report)
	d.reconciler = reconcile.New(reconcile.Config{Coordination: d.backend, Database: d.store, Logger: d.log, Now: d.out.Now})
	cfg := d.out.Actors
	cfg.Trees, cfg.Backend, cfg.Roles, cfg.NewPlanner = d.service, d.backend, specs, d.planner.Begin
	cfg.Reconciler = d.reconciler
	cfg.Services = fromModules(d, func(m Module) []actors.Service { return m.Services })
	cfg.Services = append(cfg.Services, actors.Service{Name: "audit-backlog", Run: d.audit.Run})
	cfg.Tracer, cfg.Logger, cfg.Now, cfg.Exit = d.meters.guards, d.log, d.out.Now, d.out.Exit
	system, err := actors.Start(cfg)
	if err != nil {
		return err
	}
	d.system = system
	d.service.Start()
	return nil
}

// releaseBound is how long a stopping daemon tries to release its roles and to
// hand leadership over. Without a quorum neither is possible; the leader to come
// vacates the roles of a silent node anyway.
const releaseBound = 2 * time.Second

// stopRoles revokes every guard, ends the trees and the actor system, and hands
// leadership over. It runs before everything else stops, so that roles are
// released and not lost.
func (d *Daemon) stopRoles(ctx context.Context) error {
	if d.system == nil {
		return nil
	}
	d.leaving.Store(true)
	release, cancel := context.WithTimeout(ctx, releaseBound)
	defer cancel()
	if err := d.service.Close(release); err != nil {
		d.log.Warn("roles were not released; the fleet vacates them", "error", err)
	}
	if _, leads := d.backend.Leadership(); leads {
		if err := d.backend.StepDown(release, "the daemon stops"); err != nil {
			d.log.Info("leadership was not handed over", "error", err)
		}
	}
	return d.system.Stop(ctx)
}

// runnable lists the modules' roles that this daemon may run. The setting roles chooses among Forgeyard's own; an
// embedder's role runs wherever its module is.
func (d *Daemon) runnable() []actors.RoleSpec {
	var specs []actors.RoleSpec
	for _, m := range d.modules {
		if m.Role != nil && (slices.Contains(d.cfg.Roles, m.Role.Role) || m.Role.Role.Custom()) {
			specs = append(specs, *m.Role)
		}
	}
	return specs
}

// report is what this node tells the leader with every ping. A node that stops
// runs no role any more, or the leader would hand it back what it has released.
func (d *Daemon) report(roles []fsm.Role) cluster.HealthReport {
	writable, since := d.store.Writable()
	if d.leaving.Load() {
		roles = nil
	}
	return cluster.HealthReport{
		Node: d.self.Node, Incarnation: d.self.Incarnation, PGWritable: writable, PGWritableFor: since,
		RunnableRoles: roles, AppliedIndex: d.backend.View().Index, Roles: d.service.Status(), Unfit: d.operations.Unfit(),
	}
}
