// This file runs the lifecycle of one role. It passes events to step under a lock, and executes the outputs.

package cluster

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/fsm"
)

// roleState is the state of one role in this process. Its mutex is held while the lifecycle state machine makes a transition,
// while guards are updated, and while trace lines are written. It is never held while waiting for a Raft proposal.
type roleState struct {
	service *Service
	role    fsm.Role

	mu         sync.Mutex
	state      lifecycle
	cell       *guardCell // the state shared by all copies of the role's newest guard
	stop       deadline
	retry      deadline
	proposal   retryingProposal
	unanswered int // the number of proposals in flight
	closed     bool
}

// deadline is a pending timeout of a role's state machine, for one epoch. The Service's loop triggers it when it is due.
type deadline struct {
	epoch fsm.Epoch
	at    time.Time
}

func newRoleState(s *Service, role fsm.Role, runnable []fsm.Role) *roleState {
	rs := &roleState{service: s, role: role}
	if !slices.Contains(runnable, role) {
		rs.state.declined = pendingCommand{commandRelease, ErrNotRunnable.Code, ErrNotRunnable.Message}
	}
	return rs
}

// feed passes an event to the role's state machine. Failures that are reported through a guard use s.lost instead.
func (s *roleState) feed(e event) { s.handle(e, nil, nil) }

// lost handles a failure that was reported through a guard. The guard is revoked by the time lost returns.
func (s *roleState) lost(c *guardCell, why error) {
	kind := evUnknown
	switch {
	case errors.Is(why, ErrUnconfirmed):
		kind = evUnconfirmed
	case KindOf(why) == Fenced:
		kind = evFenced
	}
	s.handle(event{kind: kind, epoch: c.epoch}, c, why)
}

// handle passes one event to the role's state machine, and sends the resulting notifications. If a
// guard reported the event, `from` identifies the guard and `why` is its error. Otherwise both are nil.
func (s *roleState) handle(e event, from *guardCell, why error) {
	exit, moved := s.advance(e, from, why)
	if moved {
		s.service.notifier.Notify()
	}
	signal(s.service.idle)
	if exit != "" {
		s.service.log.Error(exit, "role", s.role, "code", ErrTreeHung.Code)
		s.service.exit(exitTreeHung, exit)
	}
}

// advance runs one step of the role's state machine and executes its outputs. The result "moved" is true if
// a different role instance should now run. If the process must exit, the result "exit" holds the reason.
func (s *roleState) advance(e event, from *guardCell, why error) (exit string, moved bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || from != nil && from != s.cell {
		return "", false
	}
	before := s.state.wanted()
	next, out := step(s.state, e)
	s.state = next
	for _, o := range out {
		if o.kind == outExit {
			exit = fmt.Sprintf("%s epoch %d was revoked, but its work did not end in %s", s.role, o.epoch, s.service.stopTimeout)
			s.trace(trace.Exit, o.epoch, exit)
			continue
		}
		s.execute(o, e, why)
	}
	return exit, next.wanted() != before
}

// execute performs one action that the role's state machine has requested. If the action revokes a guard, "why"
// becomes the cancellation cause of the guard's context. "why" is nil unless the event e was reported through a guard.
func (s *roleState) execute(o output, e event, why error) {
	switch o.kind {
	case outMint:
		s.mint()
	case outFence:
		s.cell.state.Store(int32(GuardFenced))
		s.trace(trace.Fenced, o.epoch, "")
	case outActivate:
		s.cell.state.Store(int32(GuardActive))
		s.trace(trace.Active, o.epoch, "")
	case outRevoke:
		if why == nil {
			why = o.cause.err(s.role, o.epoch, e)
		}
		s.revoke(o.cause, why)
	case outPoison:
		// Nothing needs doing here. Desired no longer returns the role instance's epoch, so the actor system
		// stops the instance once the method handle notifies it.
	case outArmStop:
		s.stop = deadline{o.epoch, s.service.now().Add(s.service.stopTimeout)}
		signal(s.service.wake)
	case outSpent:
		s.trace(trace.Spent, o.epoch, "")
	case outPropose:
		s.propose(o.epoch, o.pending)
	case outArmRetry:
		s.retry = deadline{o.epoch, s.service.now().Add(s.proposal.backoff())}
		signal(s.service.wake)
	}
}

func (s *roleState) mint() {
	g := s.state.instance
	c := &guardCell{
		role: s.role, epoch: g.epoch, generation: g.generation,
		node: s.service.self.Node, incarnation: s.service.self.Incarnation,
		confirmed: s.service.backend.Confirmed, bound: s.service.confirmationBound, now: s.service.now,
		lost: s.lost, refused: s.refused,
	}
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	c.state.Store(int32(GuardGranted))
	c.valid.Store(true)
	s.cell = c
	s.service.log.Info("role granted", "role", s.role, "epoch", g.epoch)
	granted := s.traceEvent(s.service.now(), trace.Grant, g.epoch, "")
	granted.Generation = g.generation
	s.service.tracer.Trace(granted)
}

// revoke invalidates all copies of the guard. It marks the guard inactive, cancels its context, and invalidates its epoch,
// in that order. A goroutine that is woken by the cancellation therefore always finds the guard inactive. The state after
// each step is recorded for the trace, but is written only at the end, so that a slow disk cannot delay the revocation.
func (s *roleState) revoke(c cause, why error) {
	cell := s.cell
	seen := revocation{cell: cell, now: s.service.now}
	cell.state.Store(int32(GuardRevoked))
	seen.observe()
	cell.cancel(why)
	seen.observe()
	cell.valid.Store(false)
	seen.observe()

	for _, step := range seen.steps {
		s.service.tracer.Trace(s.traceEvent(step.at, step.kind, cell.epoch, c.String()))
	}
	s.service.log.Info("role revoked", "role", s.role, "epoch", cell.epoch, "cause", c, "err", why)
}

// revocation records, for the trace, the order in which the three steps of revoke took effect on a guard.
type revocation struct {
	cell  *guardCell
	now   func() time.Time
	steps []observedStep
}

type observedStep struct {
	kind trace.Kind
	at   time.Time
}

// observe records the revocation steps that have taken effect since the last call. If it finds several, it cannot tell which
// came first. It then records them in the reverse of the required order, so that a test of the order cannot pass by luck.
func (r *revocation) observe() {
	at := r.now()
	record := func(kind trace.Kind, done bool) {
		if done && !slices.ContainsFunc(r.steps, func(s observedStep) bool { return s.kind == kind }) {
			r.steps = append(r.steps, observedStep{kind, at})
		}
	}
	record(trace.Invalidate, !r.cell.valid.Load())
	record(trace.Cancel, r.cell.ctx.Err() != nil)
	record(trace.Inactive, GuardState(r.cell.state.Load()) == GuardRevoked)
}

func (s *roleState) refused(c *guardCell, err error) {
	s.trace(trace.CheckRefused, c.epoch, err.Error())
}

// fire handles the deadlines that have expired, and returns the time until the next one.
func (s *roleState) fire(now time.Time) time.Duration {
	for _, d := range []struct {
		timer *deadline
		kind  eventKind
	}{{&s.stop, evOverdue}, {&s.retry, evRetry}} {
		s.mu.Lock()
		due := *d.timer
		passed := due.epoch != 0 && !now.Before(due.at)
		if passed {
			*d.timer = deadline{}
		}
		s.mu.Unlock()
		if passed {
			s.feed(event{kind: d.kind, epoch: due.epoch})
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	next := time.Duration(math.MaxInt64)
	for _, d := range []deadline{s.stop, s.retry} {
		if d.epoch != 0 {
			next = min(next, max(d.at.Sub(now), 0))
		}
	}
	return next
}

func (s *roleState) acquire() (RoleGuard, error) {
	s.mu.Lock()
	live, g := s.state.live(), RoleGuard{s.cell}
	s.mu.Unlock()
	if !live {
		return RoleGuard{}, ErrNotOwner.Because("the cluster has not assigned %s to this process, or its epoch was revoked", s.role)
	}
	if err := g.CheckGranted(); err != nil {
		return RoleGuard{}, err
	}
	return g, nil
}

func (s *roleState) desired() fsm.Epoch {
	s.mu.Lock()
	defer s.mu.Unlock()
	epoch := s.state.wanted()
	if s.closed || epoch == 0 {
		return 0
	}
	s.state, _ = step(s.state, event{kind: evTaken, epoch: epoch}) // The outputs are discarded, because this event never has any.
	return epoch
}

func (s *roleState) status() (RoleStatus, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	st := RoleStatus{Role: s.role}
	switch {
	case s.state.live():
		st.Epoch, st.State = s.state.instance.epoch, s.state.phase
	case s.state.spent():
		st.Epoch, st.State = s.state.view.epoch, GuardRevoked
	case s.state.view.ours:
		// The role is assigned to this process, but has no guard yet. It gets one when the view is confirmed
		// as current and the previous role instance has stopped.
		st.Epoch, st.State = s.state.view.epoch, GuardNone
	case s.state.instance.epoch != 0:
		st.Epoch, st.State = s.state.instance.epoch, GuardRevoked
	default:
		return st, false
	}
	return st, true
}

// busy returns an error that says why the role is not idle, or nil if it is idle.
func (s *roleState) busy() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.state.instance.epoch != 0:
		return fmt.Errorf("the work of the role %s (epoch %d) has not stopped yet", s.role, s.state.instance.epoch)
	case s.state.spent():
		return fmt.Errorf("the role %s (epoch %d) has not been released yet", s.role, s.state.view.epoch)
	case s.unanswered > 0:
		return fmt.Errorf("a Raft proposal about %s has no result yet", s.role)
	}
	return nil
}

// close makes the role ignore all later events.
func (s *roleState) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
}

func (s *roleState) trace(kind trace.Kind, epoch fsm.Epoch, detail string) {
	s.service.tracer.Trace(s.traceEvent(s.service.now(), kind, epoch, detail))
}

func (s *roleState) traceEvent(at time.Time, kind trace.Kind, epoch fsm.Epoch, detail string) trace.Event {
	return trace.Event{
		Mono: trace.Mono(at), Node: s.service.self.Node, Incarnation: s.service.self.Incarnation,
		Kind: kind, Role: s.role, Epoch: epoch, Detail: detail,
	}
}
