// This file builds the parts of a Daemon in order, and stops them in the reverse order.

package daemon

import (
	"context"
	"errors"
	"fmt"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/admin"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/roles/deploy"
	"github.com/forgeyard/forgeyard/roles/scheduler/model"
)

// Daemon is one member of the fleet. Call Start once, and then Stop once.
type Daemon struct {
	cfg   config.Config
	start Start
	out   Outside
	life  *lifetime

	// The following components are used by the exported methods. Each is zero until Start has created it. None of them refers back to the Daemon.
	engine  cluster.Backend
	modules builtins
	roles   *roleRuntime
	api     *apiServer
}

// New returns a daemon that does nothing until Start is called.
func New(cfg config.Config, start Start, out Outside) *Daemon {
	if out.Phase == nil {
		out.Phase = func(string) {}
	}
	return &Daemon{cfg: cfg, start: start, out: out, life: newLifetime(out)}
}

// Start builds the parts in order, each from the parts before it. It tries PostgreSQL first but does not wait for it,
// because Raft must work while PostgreSQL is down. Even after an error, the caller must call Stop.
func (d *Daemon) Start(ctx context.Context) error {
	var current string
	err := d.build(ctx, func(part string) {
		current = part
		d.out.Phase("start of " + part)
	})
	if err != nil {
		return fmt.Errorf("start %s: %w", current, err)
	}
	return nil
}

// build creates the daemon's components in order, and calls begin() with each one's name before
// creating it. References to components that are created later are listed in cycles.go.
func (d *Daemon) build(ctx context.Context, begin func(part string)) error {
	begin("identity")
	p, err := newProcess(d.cfg, d.out, d.life)
	if err != nil {
		return err
	}

	begin("database")
	db, err := openDatabase(ctx, p)
	if err != nil {
		return err
	}

	begin("first-start ticket")
	ticket, start, err := readTicket(ctx, p, db, d.start)
	if err != nil {
		return err
	}

	begin("consensus")
	c, err := openConsensus(ctx, p, db, start)
	if err != nil {
		return err
	}
	d.engine = c.engine

	begin("membership")
	site := newSite(p, db, c)
	if err := useTicket(ctx, c, site.recovery, ticket); err != nil {
		return err
	}

	begin("artifact store")
	blobs, err := openArtifactStore(ctx, p, site.keeper)
	if err != nil {
		return err
	}

	begin("API credentials")
	auth, err := loadAuthentication(p)
	if err != nil {
		return err
	}

	begin("modules")
	later := new(laterParts)
	d.modules, err = makeModules(ctx, moduleInputs{process: p, db: db, consensus: c, site: site, blobs: blobs, auth: auth, later: later})
	if err != nil {
		return err
	}

	begin("roles")
	if d.roles, err = startRoles(p, db, c, d.modules, later); err != nil {
		return err
	}

	p.life.background("feature-floor", func(ctx context.Context) error {
		return raiseFloor(ctx, c, db, d.modules.operations.Operator)
	})

	begin("agents")
	if err := c.endpoints.serveAgents(d.modules.all, db, d.roles.service.Sickness, c.checkFloor); err != nil {
		return err
	}

	begin("API")
	if d.api, err = serveAPI(apiInputs{process: p, db: db, consensus: c, auth: auth, modules: d.modules, roles: d.roles}, later); err != nil {
		return err
	}
	p.log.Info("daemon started", "node", p.self.Node, "name", p.self.Name, "incarnation", p.self.Incarnation, "mode", p.cfg.Cluster.Mode)
	return nil
}

// Stop stops the roles, and then the other parts in reverse order. It returns when all of the daemon's goroutines have
// exited.
func (d *Daemon) Stop(ctx context.Context) (err error) {
	if d.api != nil {
		d.api.checks.Drain()
	}
	d.out.Phase("end of roles")
	if d.roles != nil {
		err = d.roles.stop(ctx) // Stop the roles before the API, so that an operator can watch them stop.
	}
	return errors.Join(err, d.life.end(ctx, d.out.Phase), d.out.close())
}

// Failed returns a channel that receives an error if the running daemon has failed and must be stopped.
func (d *Daemon) Failed() <-chan error { return d.life.failed }

// Roles returns the status of each role on this node. Call it after Start has succeeded.
func (d *Daemon) Roles() []cluster.RoleStatus { return d.roles.service.Status() }

// Scheduler reports whether any daemon schedules jobs now, and if not, why. Call it after Start has succeeded.
func (d *Daemon) Scheduler() model.RoleState { return d.roles.status.Scheduler() }

// Coordination returns the coordination backend, so that a test harness can propose commands.
func (d *Daemon) Coordination() cluster.Backend { return d.engine }

// Actors returns the actor system, so that a test harness can crash parts of it. It is nil before Start.
func (d *Daemon) Actors() *actors.System {
	if d.roles == nil {
		return nil
	}
	return d.roles.system
}

// Operator returns the component that makes changes to the fleet, such as drain and undrain. It is nil until Start has
// succeeded.
func (d *Daemon) Operator() *admin.Operator {
	if d.modules.operations == nil {
		return nil
	}
	return d.modules.operations.Operator
}

// Deployments returns the subsystem that deploys WebAssembly modules, through which an embedder calls its own modules.
// It is nil before Start.
func (d *Daemon) Deployments() *deploy.System { return d.modules.deploys }
