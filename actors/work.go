// This file implements Do, which runs a caller's function under a role's guard.

package actors

import (
	"context"
	"sync/atomic"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// MaxWork is the maximum number of [System.Do] calls that may be queued for a role, and also the maximum that may run
// at a time.
const MaxWork = 64

// ErrOverloaded means that the role already has MaxWork calls queued or running.
var ErrOverloaded = &cluster.Error{Kind: cluster.TransportFailure, Code: "FY-ROLE-013",
	Message: "the role has too much work queued", Hint: "retry with back-off"}

// errRoleStopped is returned for work that reaches a role instance while it is stopping.
var errRoleStopped = cluster.ErrFenced.Because("the role stopped before the work began")

// errNotActive is returned for work that reaches a role instance before its reconciliation has succeeded.
var errNotActive = &cluster.Error{Kind: cluster.NotLeader, Code: "FY-ROLE-014",
	Message: "the role is not active yet", Hint: "retry with back-off"}

// These are the states of a System.Do call. Whichever goroutine changes the state from workWaiting must send the result to the caller.
const (
	workWaiting int32 = 0
	workTaken   int32 = 1
	workRefused int32 = 2
)

// work is the message that carries a function to a role actor.
type work struct {
	do     func(context.Context, cluster.RoleGuard) error
	state  atomic.Int32
	answer chan error // buffered, and receives exactly one value
}

func (w *work) take() bool { return w.state.CompareAndSwap(workWaiting, workTaken) }

func (w *work) refuse(err error) {
	if w.state.CompareAndSwap(workWaiting, workRefused) {
		w.answer <- err
	}
}

// Do runs a function under the role's guard on this node, and returns its error. The function runs in its own
// goroutine, with a context that is cancelled when the guard is revoked.
//
// Do returns [cluster.ErrNotOwner] if this process does not own the role, [cluster.ErrFenced] if the role is revoked
// before the function starts, and ErrOverloaded if MaxWork is reached. If ctx is done first, Do returns, but a function
// that has already started keeps running.
func (s *System) Do(ctx context.Context, role fsm.Role, do func(context.Context, cluster.RoleGuard) error) error {
	t := s.instanceOf(role)
	if t == nil {
		return cluster.ErrNotOwner.Because("%s does not run on this node", role)
	}
	w := &work{do: do, answer: make(chan error, 1)}
	s.send(t.path(), w)
	select {
	case err := <-w.answer:
		return err
	case <-t.revoked():
		// The role instance was cancelled, so fail the call without waiting for a reply. The instance's actor
		// may be stuck, or may have stopped before it read the request.
		w.refuse(errRoleStopped)
	case <-ctx.Done():
		w.refuse(context.Cause(ctx))
	}
	select {
	case err := <-w.answer:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// perform starts the function that was passed to System.Do, or returns an error to its caller if it may not run.
func (t *roleInstance) perform(w *work) {
	g := t.currentGuard()
	switch {
	case t.ctx.Err() != nil:
		w.refuse(errRoleStopped)
	case g.State() < cluster.GuardActive:
		w.refuse(errNotActive)
	case g.CheckActive() != nil:
		w.refuse(errRoleStopped)
	case t.working.Add(1) > MaxWork:
		t.working.Add(-1)
		w.refuse(ErrOverloaded)
	case !w.take():
		t.working.Add(-1)
	case !t.tasks.start(func() {
		defer t.working.Add(-1)
		w.answer <- tasks.Protect(func() error { return w.do(g.Context(), g) })
	}):
		t.working.Add(-1)
		w.answer <- errRoleStopped
	}
}
