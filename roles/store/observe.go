// This file reports the outcome of each fenced operation to the log and to Config.Observe.

package store

import (
	"context"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// OperationKind is the kind of a fenced database operation. There is a fixed set of values, so it is safe to use as a metric label.
type OperationKind string

// These are the kinds of fenced operation.
const (
	OperationWrite  OperationKind = "write"  // a call of Store.Fenced
	OperationAssert OperationKind = "assert" // a call of Store.AssertFence
	OperationRaise  OperationKind = "raise"  // a call of Store.RaiseFence, with all its attempts
)

// Operation describes a fenced operation and its outcome. Role, Generation and Epoch come from the guard, and are zero
// for the zero guard. If the database refused the operation, Err also names the fence's epoch.
type Operation struct {
	Kind       OperationKind
	Role       fsm.Role
	Generation fsm.Generation
	Epoch      fsm.Epoch
	Began      time.Time     // when the operation began, according to Config.Now
	Took       time.Duration // the operation's duration, measured on the monotonic clock
	Sent       bool          // Sent is false if the guard refused the operation or there was no connection.
	Outcome    Outcome
	Err        error // Err is nil if the outcome is Applied.
}

// operation starts recording an Operation. The returned function completes it, logs it if the role has lost its epoch, and calls Config.Observe.
func (s *Store) operation(ctx context.Context, kind OperationKind, g cluster.RoleGuard) (*Operation, func(error)) {
	op := &Operation{Kind: kind, Role: g.Role(), Generation: g.Generation(), Epoch: g.Epoch(), Began: s.cfg.Now()}
	return op, func(err error) {
		op.Took, op.Outcome, op.Err = s.cfg.Now().Sub(op.Began), Classify(err), err
		s.report(*op)
		s.cfg.Observe(ctx, *op)
	}
}

// sending returns a callback to run just before a write is sent, once a connection is available. It
// checks the guard again, and sets op.Sent if the guard is still valid.
func (op *Operation) sending(g cluster.RoleGuard) func() error {
	return func() error {
		err := g.Check()
		op.Sent = err == nil
		return err
	}
}

// report logs a warning if a database operation has cost this daemon a role. It skips operations that the guard rejected
// before they were sent. Those are expected after a role is revoked, and the revocation has already been logged.
func (s *Store) report(op Operation) {
	if !op.Sent || op.Outcome != Lost && (op.Outcome != Unknown || op.Kind != OperationWrite) {
		return
	}
	s.cfg.Logger.Warn("this daemon lost ownership of a role during a database operation", "operation", op.Kind, "role", op.Role,
		"generation", op.Generation, "epoch", op.Epoch, "outcome", op.Outcome, "err", op.Err)
}
