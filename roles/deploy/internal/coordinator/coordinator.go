// Package coordinator implements the DeploymentCoordinator role. It runs one deployment at a time across
// the participating daemons. It also completes deployments that a previous coordinator left unfinished.
package coordinator

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/exclusive"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/participant"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/record"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	"github.com/forgeyard/forgeyard/roles/internal/scope"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	scanEvery   = time.Second // the polling interval; each poll also checks that this coordinator's epoch is still current
	settlePause = 100 * time.Millisecond
)

// Config holds the coordinator's settings and dependencies.
type Config struct {
	DB           record.DB
	Fleet        Fleet
	Scopes       *exclusive.Operations
	ABI          string
	Enabled      bool
	StageTimeout time.Duration
	TokenTTL     time.Duration
	// Roll runs the next step of a rolling deployment of a daemon binary, and returns when the next step is due.
	Roll func(context.Context, cluster.RoleGuard, model.Target) (time.Duration, error)

	Changed func()                             // called after the new state of a deployment request was committed
	Stored  func(context.Context, model.Phase) // called after a phase was stored, before the participants are called
	Took    func(phase string, d time.Duration)
	Ended   func(model.State)
	Logger  *slog.Logger
}

// Coordinator runs deployments. It keeps no state between steps, and reads everything from PostgreSQL.
type Coordinator struct {
	cfg  Config
	wake *loop.Wake
}

// New returns a coordinator, which does nothing until its role starts.
func New(cfg Config) *Coordinator { return &Coordinator{cfg: cfg, wake: loop.NewWake()} }

// Wake notifies the coordinator that a deployment was requested.
func (c *Coordinator) Wake() { c.wake.Notify() }

// Spec describes the role to the actor system.
func (c *Coordinator) Spec() actors.RoleSpec {
	store := c.cfg.DB.Store
	return actors.RoleSpec{
		Role: fsm.DeploymentCoordinator, Raise: store.RaiseFence, Reconcile: c.reconcile,
		Loops: []actors.Loop{
			loop.Config{
				Name: "deploy", Step: c.step, Wake: c.wake, Retry: scanEvery, Writable: store.Writable, Logger: c.cfg.Logger,
				Patience: 15 * time.Minute, // Allow a long time before the loop counts as stalled, because one iteration can be a whole deployment.
			}.Loop(),
		},
	}
}

// reconcile returns a summary of the unfinished deployments, but does not recover them, because
// recovery may block on dead nodes. The main loop recovers them before it starts a new deployment.
func (c *Coordinator) reconcile(ctx context.Context, g cluster.RoleGuard) (string, error) {
	w, err := c.cfg.DB.Scan(ctx, g)
	switch {
	case err != nil:
		return "", err
	case len(w.Open) > 0:
		d := w.Open[0].Deployment
		return fmt.Sprintf("deployment %s of epoch %d was left in phase %s", d.ID, d.Epoch, d.Phase), nil
	case w.Rolling != nil:
		return "rolling deployment " + w.Rolling.ID + " resumes", nil
	case w.Next != nil:
		return "target " + w.Next.ID + " waits", nil
	}
	return "no deployment is open", nil
}

func (c *Coordinator) step(ctx context.Context, g cluster.RoleGuard) (time.Duration, error) {
	w, err := c.cfg.DB.Scan(ctx, g)
	if err != nil {
		return 0, err
	}
	for _, t := range w.Open {
		if err := c.attempt(g, t, *t.Deployment).recover(ctx); err != nil {
			return 0, err
		}
	}
	// No deployment is open, so the cluster-wide deployment lock can safely be released.
	if err := c.scope().Release(ctx, g); err != nil {
		return 0, err
	}
	switch {
	case w.Rolling != nil:
		return c.continueRolling(ctx, g, w)
	case w.Next != nil:
		return 0, c.deploy(ctx, g, *w.Next)
	case len(w.Images) == 0:
		return scanEvery, nil
	case len(w.Images) > 1:
		return 0, c.refuse(ctx, g, w.Images[0], refusal{state: model.Superseded, cause: "a newer image was promoted"})
	}
	if refused := c.forbidden(); refused != nil {
		return 0, c.refuse(ctx, g, w.Images[0], *refused)
	}
	return c.cfg.Roll(ctx, g, w.Images[0])
}

// continueRolling advances the rolling deployment. It refuses other deployment requests instead of queueing them, because a rolling deployment may be paused
// for days.
func (c *Coordinator) continueRolling(ctx context.Context, g cluster.RoleGuard, w record.Work) (time.Duration, error) {
	waiting := w.Images
	if w.Next != nil {
		waiting = append(waiting, *w.Next)
	}
	for _, t := range waiting {
		if err := c.refuse(ctx, g, t, *precondition(RollingInFlight(*w.Rolling))); err != nil {
			return 0, err
		}
	}
	return c.cfg.Roll(ctx, g, *w.Rolling)
}

// RollingInFlight returns the message for refusing a new deployment while the rolling deployment t is in progress.
func RollingInFlight(t model.Target) string {
	return "rolling deployment " + t.ID + " is in flight; wait for it, or run: forgeyard deploy abort"
}

// scope returns a handle for the cluster-wide lock DeploymentGlobalSwitch. Use it only when no deployment is in progress.
func (c *Coordinator) scope() scope.Holder {
	return scope.Holder{Scope: fsm.DeploymentGlobalSwitch, Operations: c.cfg.Scopes, View: c.cfg.Fleet.View, Timeout: c.cfg.Fleet.Timeout}
}

// refusal is the reason for rejecting a deployment request before its deployment has started.
type refusal struct {
	state model.State
	code  model.Code
	cause string
}

func precondition(causes ...string) *refusal {
	return &refusal{model.Refused, model.CodePrecondition, strings.Join(causes, "; ")}
}

// deploy runs one deployment. The nodes compile the bundle before the deployment officially starts, so that the fleet stays ready meanwhile.
func (c *Coordinator) deploy(ctx context.Context, g cluster.RoleGuard, t model.Target) error {
	live, err := c.cfg.DB.Live(ctx)
	if err != nil {
		return err
	}
	base, err := c.cfg.DB.Manifest(ctx, live)
	if err != nil {
		return err
	}
	candidate, err := c.cfg.DB.Manifest(ctx, &t)
	if err != nil {
		return err
	}
	d := model.Deployment{ID: ulid.Make().String(), Nodes: c.cfg.Fleet.Members(), Changed: bundle.Changed(base, candidate)}
	if live != nil {
		d.Prior = live.Revision
	}
	refused := c.forbidden()
	if refused == nil && !t.Forced {
		refused = c.stage(ctx, g, t, &d, base, candidate)
	}
	if refused == nil {
		// Check again that deploying is allowed. Cluster maintenance may have begun while the nodes were compiling the policy modules.
		refused = c.forbidden()
	}
	if refused != nil {
		return c.refuse(ctx, g, t, *refused)
	}
	if err := c.scope().Hold(ctx, g); err != nil {
		return err
	}
	claimed, err := c.cfg.DB.Claim(ctx, g, t, d, c.cfg.TokenTTL)
	if err != nil {
		return err
	}
	c.cfg.Changed()
	switch {
	case !claimed: // The request was superseded by a newer one, or aborted, in the meantime.
		return nil
	case t.Forced:
		c.ended(t, model.Live, "forced")
		return nil
	}
	return c.attempt(g, t, d).run(ctx)
}

func (c *Coordinator) forbidden() *refusal {
	if !c.cfg.Enabled {
		return precondition("deploy.enabled is off on the coordinator")
	}
	if m := c.cfg.Fleet.View().Maintenance; access.Deployment.BlockedBy(m) {
		return precondition("the cluster is in maintenance: " + m.String())
	}
	return nil
}

// stage checks the preconditions, records the participating members in d, and has every node verify and compile the new bundle.
func (c *Coordinator) stage(ctx context.Context, g cluster.RoleGuard, t model.Target, d *model.Deployment, base, candidate bundle.Manifest) *refusal {
	if err := bundle.CheckDirect(base, candidate, c.cfg.ABI); err != nil && t.Revision != "" {
		return &refusal{model.NeedsRolling, model.CodeStructural, err.Error()}
	}
	began, fleet := time.Now(), c.cfg.Fleet
	defer func() { c.cfg.Took("stage", time.Since(began)) }()
	nodes := fleet.Inspect(ctx)
	for settling(nodes) && time.Since(began) < fleet.Timeout && backoff.Sleep(ctx, settlePause) == nil {
		nodes = fleet.Inspect(ctx)
	}
	if failed := fleet.Preconditions(nodes, d.Prior, candidate); len(failed) > 0 {
		return precondition(failed...)
	}
	d.Nodes = nil
	for _, n := range nodes {
		if n.Node == g.Owner() {
			// Put the coordinator's own node first. The first node is the canary, which gets the new revision before the others.
			d.Nodes = slices.Insert(d.Nodes, 0, n.Member)
		} else {
			d.Nodes = append(d.Nodes, n.Member)
		}
	}
	if failed := failures(fleet.fanOut(ctx, c.cfg.StageTimeout, d.Nodes, participant.Stage, c.attempt(g, t, *d).request)); failed != "" {
		return &refusal{model.Refused, model.CodeStage, failed}
	}
	if err := fleet.recheck(d.Nodes); err != nil {
		return precondition(err.Error())
	}
	return nil
}

func (c *Coordinator) refuse(ctx context.Context, g cluster.RoleGuard, t model.Target, r refusal) error {
	if err := c.cfg.DB.Refuse(ctx, g, t.ID, r.state, r.code, r.cause); err != nil {
		return err
	}
	c.cfg.Changed()
	c.ended(t, r.state, r.cause)
	return nil
}

func (c *Coordinator) ended(t model.Target, state model.State, cause string) {
	c.cfg.Ended(state)
	c.cfg.Logger.Info("deployment finished", "target", t.ID, "revision", t.Revision.Short(), "state", state, "cause", cause)
}
