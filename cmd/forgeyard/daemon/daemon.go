// A Daemon: the order in which its parts are built, and the reverse order in which they stop.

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
	"github.com/forgeyard/forgeyard/roles/scheduler"
)

// Daemon is one member of the fleet. Start it once, then Stop it once.
type Daemon struct {
	cfg   config.Config
	start Start
	out   Outside
	life  *lifetime

	// The parts that the exported methods need. Each is zero until Start has built it. No part refers to the Daemon.
	engine  cluster.Backend
	modules builtins
	roles   *roleRuntime
	api     *apiServer
}

// New makes a daemon. Nothing runs before Start.
func New(cfg config.Config, start Start, out Outside) *Daemon {
	if out.Phase == nil {
		out.Phase = func(string) {}
	}
	return &Daemon{cfg: cfg, start: start, out: out, life: newLifetime(out)}
}

// Start builds the parts in order, each from the parts before it. PostgreSQL is tried first but not waited for,
// because its absence must never stop Raft. After an error the caller must still call Stop.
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

// build calls begin with the name of each part before it builds that part. cycles.go lists the references to later parts.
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

	begin("agents")
	if err := c.endpoints.serveAgents(d.modules.all, db, d.roles.service.Sickness); err != nil {
		return err
	}

	begin("API")
	if d.api, err = serveAPI(apiInputs{process: p, db: db, consensus: c, auth: auth, modules: d.modules, roles: d.roles}, later); err != nil {
		return err
	}
	p.log.Info("daemon started", "node", p.self.Node, "name", p.self.Name, "incarnation", p.self.Incarnation, "mode", p.cfg.Cluster.Mode)
	return nil
}

// Stop ends the roles, then the other parts in reverse order, and returns when no goroutine of the daemon is left.
func (d *Daemon) Stop(ctx context.Context) (err error) {
	if d.api != nil {
		d.api.checks.Drain()
	}
	d.out.Phase("end of roles")
	if d.roles != nil {
		err = d.roles.stop(ctx) // before the API, so that an operator can watch the roles stop
	}
	return errors.Join(err, d.life.end(ctx, d.out.Phase), d.out.close())
}

// Failed receives the errors that end a running daemon.
func (d *Daemon) Failed() <-chan error { return d.life.failed }

// Roles returns the status of each role on this node. Call it after Start has succeeded.
func (d *Daemon) Roles() []cluster.RoleStatus { return d.roles.service.Status() }

// Scheduler reports whether any daemon schedules jobs now, and if not, why. Call it after Start has succeeded.
func (d *Daemon) Scheduler() scheduler.RoleState { return d.roles.status.Scheduler() }

// Coordination is the coordination engine, for harnesses that propose to it.
func (d *Daemon) Coordination() cluster.Backend { return d.engine }

// Actors is the actor system, for harnesses that crash parts of it. It is nil before Start.
func (d *Daemon) Actors() *actors.System {
	if d.roles == nil {
		return nil
	}
	return d.roles.system
}

// Operator carries out changes to the fleet, such as drain and undrain. It exists once Start has succeeded.
func (d *Daemon) Operator() *admin.Operator {
	if d.modules.operations == nil {
		return nil
	}
	return d.modules.operations.Operator
}

// Deployments is the deployment subsystem, through which an embedder calls its own modules. It is nil before Start.
func (d *Daemon) Deployments() *deploy.System { return d.modules.deploys }
