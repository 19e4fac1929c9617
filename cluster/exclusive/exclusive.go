// Package exclusive lets a process hold one of five cluster-wide locks, which are called scopes. The process begins an operation under a new
// epoch, checks before every step that it still has authority, and then completes the operation. See DESIGN.md.
package exclusive

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// Backend is what this package needs of a cluster.Backend. On a follower,
// Propose goes through the leader, so any Active member may begin an operation.
type Backend interface {
	Self() cluster.Identity
	View() cluster.View
	Changes() (hint <-chan struct{}, stop func())
	Propose(ctx context.Context, p fsm.Proposal) (cluster.Commit, error)
}

// Request names the cluster-wide lock (scope) to acquire, with proof that the caller may acquire it.
type Request struct {
	Scope fsm.Scope
	// Guard proves that the caller owns the coordinator role responsible for Scope. It is required for ClusterMigration, ReleaseChannelPromotion
	// and DeploymentGlobalSwitch, and ignored for other scopes. Once the guard is revoked, the operation may no longer continue.
	Guard cluster.RoleGuard
	// Abandoned is the epoch of the abandoned operation to take over, as StateOf reports it. If it is 0,
	// the request succeeds only if no operation holds the scope.
	Abandoned fsm.Epoch
}

// Operations tracks the exclusive operations that this process has begun. A process must have only one Operations value. The reason is that Raft
// may commit an operation even though Begin fails. Only a tracker that sees every call of Begin can be sure that this operation has done nothing.
type Operations struct {
	backend Backend
	now     func() time.Time
	scopes  map[fsm.Scope]*slot // one for each scope; the map never changes
}

// slot is this process's state for one scope. The channel turn is a lock, which must be held to write the other fields.
type slot struct {
	turn    chan struct{}                // a lock: a channel with capacity 1
	current atomic.Pointer[Operation]    // the last operation begun by this process, or nil
	pending *fsm.StartExclusiveOperation // a start command whose outcome is unknown
	request fsm.RequestID                // the request id of the pending proposal, which makes a retry idempotent
}

// New makes the Operations of a process. now must carry a monotonic reading; nil means time.Now.
func New(b Backend, now func() time.Time) *Operations {
	if now == nil {
		now = time.Now
	}
	o := &Operations{backend: b, now: now, scopes: map[fsm.Scope]*slot{}}
	for _, s := range fsm.Scopes() {
		o.scopes[s] = &slot{turn: make(chan struct{}, 1)}
	}
	return o
}

// Begin acquires the scope under a new epoch, and returns the operation once this node's view shows it and is
// confirmed. If ctx is cancelled during that wait, the operation's Check fails until the view has caught up.
//
// Begin returns ErrHeld while another operation holds the scope on any node, ErrAbandoned while an abandoned operation
// has not been taken over, and ErrNeedsRole without the coordinator's guard. After an error with an unknown outcome,
// this process may hold the scope, in which case no other process can acquire it. Its next Begin resolves that first.
func (o *Operations) Begin(ctx context.Context, r Request) (*Operation, error) {
	if err := r.check(); err != nil {
		return nil, err
	}
	s := o.scopes[r.Scope]
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return nil, ErrHeld.Wrap(ctx.Err(), "%s is already being acquired by this process", r.Scope)
	}
	if op, held := o.Current(r.Scope); held {
		return nil, ErrHeld.Because("this process already holds the lock %s, under epoch %d", r.Scope, op.epoch)
	}
	epoch, predecessor, err := o.take(ctx, s, r)
	if err != nil {
		return nil, err
	}
	op := newOperation(o, r, epoch, predecessor)
	s.current.Store(op)
	op.await(ctx)
	return op, nil
}

// Current returns the exclusive operation that this process holds in the scope. A restarted loop uses it
// to find its operation. The loop must check the operation's progress before continuing or completing it.
func (o *Operations) Current(scope fsm.Scope) (*Operation, bool) {
	s, ok := o.scopes[scope]
	if !ok {
		return nil, false
	}
	op := s.current.Load()
	if op == nil || !op.held() {
		return nil, false
	}
	return op, true
}

// check rejects a request that this process is not entitled to make.
func (r Request) check() error {
	role, coordinated := r.Scope.Coordinator()
	switch {
	case !r.Scope.Valid():
		return ErrNeedsRole.Because("there is no cluster-wide lock named %s", r.Scope)
	case !coordinated:
		return nil
	case r.Guard.Role() != role:
		return ErrNeedsRole.Because("the lock %s may be taken only by the owner of the role %s", r.Scope, role)
	}
	return r.Guard.Check()
}

// take acquires the scope's cluster-wide lock for this process through Raft. It returns the new
// operation's epoch and, if it took over an abandoned operation, that operation's epoch.
func (o *Operations) take(ctx context.Context, s *slot, r Request) (epoch, predecessor fsm.Epoch, err error) {
	earlier := s.pending != nil
	if !earlier {
		self := o.backend.Self()
		s.pending = &fsm.StartExclusiveOperation{Scope: r.Scope, Owner: self.Node, Incarnation: self.Incarnation, Abandoned: r.Abandoned}
		s.request = cluster.NewRequestID()
	}
	start := *s.pending
	commit, err := o.backend.Propose(ctx, fsm.Proposal{Request: s.request, Command: start})
	switch {
	case cluster.OutcomeUnknown(err):
		return 0, 0, err
	case err != nil && earlier:
		// An earlier attempt may already have acquired the lock. The state machine remembers only recent
		// request ids, so it may have rejected this retry instead of recognizing it.
		if x, ours := o.unreturned(s, r.Scope); ours {
			commit.Epoch, err = x.Epoch, nil
		}
	}
	s.pending = nil
	return commit.Epoch, start.Abandoned, err
}

// unreturned finds an exclusive operation that this process holds without knowing it. Raft has committed
// the operation, but Begin never returned it to a caller, for example because the leader's reply was lost.
func (o *Operations) unreturned(s *slot, scope fsm.Scope) (fsm.ExclusiveLease, bool) {
	v, self := o.backend.View(), o.backend.Self()
	x, held := v.Held(scope)
	ours := held && x.Owner == self.Node && x.Incarnation == self.Incarnation && !v.Abandoned(x)
	last := s.current.Load()
	return x, ours && (last == nil || x.Epoch > last.epoch)
}
