// This file implements a role instance: its actor, the steps that make it active, and its shutdown.

package actors

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

var (
	// errStopped is the reason given for revoking a role's guard when the role's actor stops although this process
	// still owns the role.
	errStopped = errors.New("the role actor was stopped")
	errNotOurs = errors.New("this process does not own this epoch of the role")
)

// failed is the message that tells an actor that one of its goroutines has panicked.
type failed struct{ err error }

// roleActor is the actor of a role instance. Its message handler never blocks. Everything that can block runs in the
// instance's goroutines, under the guard's context.
type roleActor struct{ instance *roleInstance }

func (a *roleActor) Receive(c actor.Context) {
	t := a.instance
	switch m := c.Message().(type) {
	case *actor.Started:
		t.tasks.start(t.begin)
	case *work:
		t.perform(m)
	case *failed:
		panic(m.err)
	default:
		t.sys.ignored(t.rec, m)
	}
}

// roleInstance is one epoch of one role in this process. It is never reused, so no state leaks between
// epochs.
type roleInstance struct {
	sys   *System
	state *roleState
	epoch fsm.Epoch
	rec   *record
	tasks *waitGroup
	over  chan struct{} // closed when the actor has stopped and every goroutine has returned

	ctx     context.Context // cancelled when the guard is revoked or the actor stops
	cancel  context.CancelCauseFunc
	working atomic.Int64 // the number of Do calls that are running
	active  atomic.Bool  // whether the instance ever became active

	mu      sync.Mutex
	guard   cluster.RoleGuard // zero until it is acquired
	leaving bool              // set once the actor is stopping; a guard that is acquired after that must be revoked
	grace   *time.Timer       // a timer that forces the actor to stop if it has not done so within stopGrace of being asked to
}

func newRoleInstance(s *System, rs *roleState, epoch fsm.Epoch) *roleInstance {
	t := &roleInstance{sys: s, state: rs, epoch: epoch, over: make(chan struct{})}
	t.ctx, t.cancel = context.WithCancelCause(context.Background())
	t.tasks = newWaitGroup(&s.work, t.ended)
	t.rec = &record{
		path: t.path(), parent: rolePath(t.role()), kind: model.KindRole, role: t.role(), epoch: epoch,
		guard: t.guardState, bound: MaxWork, onStopping: t.revokeGuard, onStopped: t.tasks.done,
	}
	return t
}

func (t *roleInstance) role() fsm.Role { return t.state.spec.Role }
func (t *roleInstance) path() string   { return instancePath(t.role(), t.epoch) }

// begin makes the role active. It acquires the guard, records its epoch in the database so that earlier owners can no
// longer write, reconciles, and starts the loops, in this order.
func (t *roleInstance) begin() {
	err := tasks.Protect(t.becomeActive)
	var p *tasks.Panic
	switch {
	case errors.As(err, &p):
		t.sys.log.Error("role panicked while becoming active", "actor", t.rec.path, "reason", p.Value, "stack", string(p.Stack))
		if t.ctx.Err() == nil {
			t.sys.send(t.path(), &failed{err})
		}
	case err == nil || t.ctx.Err() != nil || t.guardState() == cluster.GuardRevoked:
	case errors.Is(err, errNotOurs):
		t.sys.log.Debug("the role was reassigned before its actor started", "actor", t.rec.path, "error", err)
		t.sys.proto.Root.Stop(t.sys.pid(t.path()))
	default:
		code := CodeNotActive
		var e *cluster.Error
		if errors.As(err, &e) {
			code = e.Code
		}
		t.giveUp(code, err.Error())
	}
}

func (t *roleInstance) becomeActive() error {
	spec := t.state.spec
	if err := t.pause(t.state.pause(t.sys.cfg.Backoff)); err != nil {
		return err
	}
	g, err := t.acquire()
	if err != nil {
		return err
	}
	if err := t.attempt("raise the fence", func() error { return spec.Raise(g.Context(), g) }); err != nil {
		return err
	}
	if err := t.advance(g, cluster.TreeFenced, cluster.GuardFenced); err != nil {
		return err
	}
	if err := t.attempt("reconcile", func() error {
		if spec.Reconcile == nil {
			return nil
		}
		found, err := spec.Reconcile(g.Context(), g)
		if err == nil {
			t.rec.scanned(t.sys.cfg.Now(), found)
		}
		return err
	}); err != nil {
		return err
	}
	if err := t.advance(g, cluster.TreeActive, cluster.GuardActive); err != nil {
		return err
	}
	t.active.Store(true)
	for _, loop := range spec.Loops {
		t.tasks.start(func() { t.runLoop(g, loop) })
	}
	return nil
}

// acquire returns the guard for exactly this epoch. It fails if the epoch has been revoked or superseded.
func (t *roleInstance) acquire() (cluster.RoleGuard, error) {
	g, err := t.sys.cfg.Trees.AcquireRole(t.ctx, t.role())
	if err != nil {
		return g, fmt.Errorf("%w: %w", errNotOurs, err)
	}
	if g.Epoch() != t.epoch {
		return g, fmt.Errorf("%w: the role was granted under epoch %d, not %d", errNotOurs, g.Epoch(), t.epoch)
	}
	t.mu.Lock()
	t.guard = g
	leaving := t.leaving
	t.mu.Unlock()
	context.AfterFunc(g.Context(), func() { // This runs in its own goroutine, so it cannot block the cluster.Service that revokes the guard.
		t.cancel(context.Cause(g.Context()))
		// Ask the supervisor to stop this role instance. The actor that watches the view normally does that.
		// But it reads only the latest view, so it can miss a short-lived epoch.
		t.sys.send(rolePath(t.role()), &poison{t.epoch})
	})
	if leaving {
		g.Lost(errStopped)
	}
	return g, nil
}

// advance reports a lifecycle event to cluster.Service, and waits until the guard has reached the given state.
func (t *roleInstance) advance(g cluster.RoleGuard, ev cluster.TreeEvent, to cluster.GuardState) error {
	t.sys.report(t.role(), t.epoch, ev, "", "")
	for g.State() < to {
		if err := t.pause(time.Millisecond); err != nil {
			return err
		}
	}
	return context.Cause(g.Context()) // Take the cause from the guard's context. Right after a revocation, t.ctx may not be cancelled yet.
}

// attempt retries one startup step of the role with backoff, until it succeeds, fails permanently or
// exceeds Config.BringUp. It returns nil only if the step succeeded while the guard was valid.
func (t *roleInstance) attempt(what string, step func() error) error {
	deadline := t.sys.cfg.Now().Add(t.sys.cfg.BringUp)
	for n := 0; ; n++ {
		err := step()
		if t.ctx.Err() != nil {
			return context.Cause(t.ctx)
		}
		if err == nil {
			return nil
		}
		wait := t.sys.cfg.Backoff.wait(n)
		if isPermanent(err) || t.sys.cfg.Now().Add(wait).After(deadline) {
			return fmt.Errorf("%s: %w", what, err)
		}
		t.rec.failed(err, false)
		t.sys.log.Warn("role is not active yet", "actor", t.rec.path, "step", what, "error", err, "retry_in", wait)
		if err := t.pause(wait); err != nil {
			return err
		}
	}
}

// isPermanent reports whether retrying after err is pointless. One example is the database rejecting the role's newly
// granted epoch. That happens if Raft state was lost or a second fleet uses the database, and only an operator can fix it.
func isPermanent(err error) bool {
	var e *cluster.Error
	if !errors.As(err, &e) {
		return false
	}
	switch e.Kind {
	case cluster.Fenced, cluster.IncompatibleVersion, cluster.MembershipConflict, cluster.JoinRejected:
		return true
	}
	return e.Code == cluster.CodeDatabaseAhead || e.Code == cluster.CodeDatabaseHistory
}

// pause sleeps for d. If the instance is cancelled first, it returns the cause.
func (t *roleInstance) pause(d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-t.ctx.Done():
		return context.Cause(t.ctx)
	}
}

// giveUp tells cluster.Service that this instance has failed, so that the role is released and can be assigned again.
func (t *roleInstance) giveUp(code, reason string) {
	if r, ok := t.sys.registry.get(rolePath(t.role())); ok {
		r.failed(reason, false)
	}
	t.sys.log.Error("this node is giving up a role that has failed", "role", t.role(), "epoch", t.epoch, "code", code, "reason", reason)
	t.sys.report(t.role(), t.epoch, cluster.TreeFailed, code, fsm.Clip(reason, fsm.MaxReason))
}

// abandon gives up the role instance's epoch, so that cluster.Service requests a new one. It revokes
// the guard and stops the instance. Stopping alone is enough if the instance has no guard yet.
func (t *roleInstance) abandon(cause error) {
	t.currentGuard().Lost(cause)
	t.cancel(cause)
}

// revokeGuard runs before the actor stops for any reason, so that a stopped actor never leaves a valid
// guard.
func (t *roleInstance) revokeGuard() {
	t.mu.Lock()
	t.leaving = true
	t.mu.Unlock()
	if t.guardState() != cluster.GuardRevoked {
		t.abandon(errStopped)
	}
	t.cancel(errStopped)
}

// poison tells the actor to stop after its queued messages, and forces it to stop after stopGrace.
func (t *roleInstance) poison() {
	t.sys.trace(trace.Poison, t.role(), t.epoch, t.path())
	t.sys.proto.Root.Poison(t.sys.pid(t.path()))
	t.mu.Lock()
	defer t.mu.Unlock()
	t.grace = time.AfterFunc(stopGrace, func() {
		t.sys.trace(trace.Stop, t.role(), t.epoch, t.path())
		t.sys.proto.Root.Stop(t.sys.pid(t.path()))
	})
}

// ended runs once, when the actor has stopped and every goroutine has returned.
func (t *roleInstance) ended() {
	t.mu.Lock()
	if t.grace != nil {
		t.grace.Stop()
	}
	t.mu.Unlock()
	t.cancel(errStopped)
	t.sys.trace(trace.Terminated, t.role(), t.epoch, t.path())
	t.sys.report(t.role(), t.epoch, cluster.TreeEnded, "", "")
	t.state.free(t)
	close(t.over)
	t.sys.send(rolePath(t.role()), &instanceEnded{t.epoch})
}

func (t *roleInstance) currentGuard() cluster.RoleGuard {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.guard
}

func (t *roleInstance) guardState() cluster.GuardState { return t.currentGuard().State() }

func (t *roleInstance) revoked() <-chan struct{} { return t.ctx.Done() }
