// This file starts the coordination service, and the actor system that supervises the modules' roles and services.

package daemon

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/features"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/reconcile"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/nodeadmin"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/store"
)

// roleRuntime runs the modules' roles and services.
type roleRuntime struct {
	log        *slog.Logger
	backend    cluster.Backend
	service    *cluster.Service
	reporter   *healthReporter
	status     *fleetStatus
	reconciler *reconcile.Reconciler
	system     *actors.System
}

// startRoles starts cluster.Service and the actor system. It installs the health reporter first, so
// that this node's pings to the leader include a health report before any role is assigned.
func startRoles(p *process, db *database, c *consensus, modules builtins, later *laterParts) (*roleRuntime, error) {
	specs := runnable(modules.all, p.cfg.Roles)
	roles := make([]fsm.Role, len(specs))
	for i, s := range specs {
		roles[i] = s.Role
	}
	trees := cluster.NewService(cluster.ServiceConfig{
		Backend: c.backend, Tracer: p.meters.guards, Logger: p.log, Now: p.out.Now, Exit: p.out.Exit, Roles: roles,
	})
	reporter := &healthReporter{self: p.self, store: db.store, backend: c.backend, service: trees, operations: modules.operations, roles: roles}
	c.backend.SetReporter(reporter.report)
	planner := actors.NewPlacement(p.self.Node, p.out.Now)
	status := observe(c, db.witness, health.Config{Own: reporter.report, Backoff: planner.Delays, RoleNames: roleNames(modules.all)})
	reporter.observer.Store(status.observer)
	later.Authority = status
	reconciler := reconcile.New(reconcile.Config{Coordination: c.backend, Database: db.store, Logger: p.log, Now: p.out.Now})

	cfg := p.out.Actors
	cfg.Trees, cfg.Backend, cfg.Roles, cfg.NewPlanner, cfg.Reconciler = trees, c.backend, specs, planner.Begin, reconciler
	cfg.Services = fromModules(modules.all, func(m Module) []actors.Service { return m.Services })
	cfg.Services = append(cfg.Services, actors.Service{Name: "audit-backlog", Run: c.audit.Run})
	cfg.Tracer, cfg.Logger, cfg.Now, cfg.Exit = p.meters.guards, p.log, p.out.Now, p.out.Exit
	cfg.Background = p.life.supervised
	system, err := actors.Start(cfg)
	if err != nil {
		return nil, err
	}
	reporter.system.Store(system)
	trees.Start()
	return &roleRuntime{log: p.log, backend: c.backend, service: trees, reporter: reporter, status: status, reconciler: reconciler, system: system}, nil
}

// releaseBound is how long a stopping daemon tries to release its roles and transfer leadership. Neither is possible
// without a quorum, and the next leader vacates the roles of a silent node anyway.
const releaseBound = 2 * time.Second

// stop revokes every guard, stops the role instances and the actor system, and transfers Raft leadership. It is the
// first step of the daemon's shutdown, so that other daemons can take over the roles without waiting for a timeout.
func (r *roleRuntime) stop(ctx context.Context) error {
	r.reporter.leaving.Store(true)
	release, cancel := context.WithTimeout(ctx, releaseBound)
	defer cancel()
	if err := r.service.Close(release); err != nil {
		r.log.Warn("this daemon could not give up its roles while stopping; the leader will reassign them", "error", err)
	}
	if _, leads := r.backend.Leadership(); leads {
		if err := r.backend.StepDown(release, "the daemon stops"); err != nil {
			r.log.Info("leadership was not handed over", "error", err)
		}
	}
	return r.system.Stop(ctx)
}

// runnable returns the roles that this daemon may run. The `roles` setting restricts only Forgeyard's
// own roles. An embedder's role can run on any daemon that has its module.
func runnable(modules []Module, allowed []fsm.Role) []actors.RoleSpec {
	var specs []actors.RoleSpec
	for _, m := range modules {
		if m.Role != nil && (slices.Contains(allowed, m.Role.Role) || m.Role.Role.Custom()) {
			specs = append(specs, *m.Role)
		}
	}
	return specs
}

// healthReporter collects this node's health report.
type healthReporter struct {
	self       cluster.Identity
	store      *store.Store
	backend    cluster.Backend
	service    *cluster.Service
	operations *nodeadmin.Node
	roles      []fsm.Role
	leaving    atomic.Bool // set when the daemon begins to release its roles for shutdown
	// system is nil when the reporter is first used, and is set before any role can become active. That breaks a dependency
	// cycle: the actor system needs health reports to assign roles, and a health report lists the failing actors.
	system atomic.Pointer[actors.System]
	// observer measures the latency to other nodes. It is set after the healthReporter is already in use,
	// because creating it needs the healthReporter.
	observer atomic.Pointer[health.Observer]
}

// report returns the health report that this node sends to the leader with every ping. A stopping node reports
// that it can run no roles. Otherwise the leader would hand back the roles that the node has just given up.
// A node below the floor reports the same.
func (r *healthReporter) report() cluster.HealthReport {
	roles := r.roles
	writable, since := r.store.Writable()
	view := r.backend.View()
	if r.leaving.Load() || view.Feature < features.Floor {
		roles = nil
	}
	statuses := r.service.Status()
	for i, s := range statuses {
		if s.State == cluster.GuardActive {
			statuses[i].Failure = r.system.Load().RoleFailure(s.Role, s.Epoch)
		}
	}
	report := cluster.HealthReport{
		Node: r.self.Node, Incarnation: r.self.Incarnation, PGWritable: writable, PGWritableFor: since, PGLatency: r.store.WriteLatency(),
		RunnableRoles: roles, AppliedIndex: view.Index, Roles: statuses, Unfit: r.operations.Unfit(),
	}
	if observer := r.observer.Load(); observer != nil {
		report.PeerLatency = observer.NearestVoter(view.View)
	}
	return report
}
