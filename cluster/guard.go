// This file defines RoleGuard, the capability that a role needs for every write.

package cluster

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// GuardState is the stage that a grant has reached. The order is Granted, Fenced, Active, Revoked.
type GuardState int32

// These are the states of a guard, in order. In GuardGranted, the role may only write its epoch to the fence, which locks out earlier
// owners. In GuardFenced, that write is done, and the role may reconcile its state in the database. In GuardActive, its loops may run.
const (
	GuardNone    GuardState = 0
	GuardGranted GuardState = 1
	// GuardFenced means that the database has accepted the guard's epoch, so the role may write. Do not
	// confuse it with ErrFenced, which means that a write was refused.
	GuardFenced  GuardState = 2
	GuardActive  GuardState = 3
	GuardRevoked GuardState = 4
)

func (s GuardState) String() string {
	switch s {
	case GuardNone:
		return "none"
	case GuardGranted:
		return "granted"
	case GuardFenced:
		return "fenced"
	case GuardActive:
		return "active"
	case GuardRevoked:
		return "revoked"
	}
	return fmt.Sprintf("GuardState(%d)", int32(s))
}

// MarshalText returns the name of the state.
func (s GuardState) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText parses the name of a state.
func (s *GuardState) UnmarshalText(b []byte) error {
	for v := GuardNone; v <= GuardRevoked; v++ {
		if v.String() == string(b) {
			*s = v
			return nil
		}
	}
	return fmt.Errorf("unknown guard state %q", b)
}

// RoleGuard proves that the committed view assigned a role to this process under an epoch. Only a Service can create
// one, and the zero guard fails every check. Copies of a guard share their state, so a revocation affects all of them
// at once.
type RoleGuard struct {
	cell *guardCell
}

// guardCell is the state that all copies of a guard share. The Service owns it.
type guardCell struct {
	role        fsm.Role
	epoch       fsm.Epoch
	generation  fsm.Generation
	node        fsm.NodeID
	incarnation fsm.IncarnationID

	state     atomic.Int32 // a GuardState
	valid     atomic.Bool  // false once this process may no longer use the guard's epoch
	ctx       context.Context
	cancel    context.CancelCauseFunc
	confirmed func() time.Time
	bound     func() time.Duration // returns how long a confirmed view may be trusted; at least ConfirmationBound
	now       func() time.Time
	lost      func(c *guardCell, cause error) // lost is called when a check or a write fails. It revokes the guard before returning.
	traced    atomic.Bool                     // whether a failed check has been traced; only the first failure is traced
	refused   func(c *guardCell, err error)   // traces a failed check
}

// Role returns the guarded role, or 0 for the zero guard.
func (g RoleGuard) Role() fsm.Role {
	if g.cell == nil {
		return 0
	}
	return g.cell.role
}

// Epoch returns the epoch of the grant, or 0 for the zero guard.
func (g RoleGuard) Epoch() fsm.Epoch {
	if g.cell == nil {
		return 0
	}
	return g.cell.epoch
}

// Generation returns the cluster's recovery generation at the time of the grant.
func (g RoleGuard) Generation() fsm.Generation {
	if g.cell == nil {
		return 0
	}
	return g.cell.generation
}

// Owner returns the node that holds the grant.
func (g RoleGuard) Owner() fsm.NodeID {
	if g.cell == nil {
		return fsm.NodeID{}
	}
	return g.cell.node
}

// Incarnation returns the process that holds the grant.
func (g RoleGuard) Incarnation() fsm.IncarnationID {
	if g.cell == nil {
		return fsm.IncarnationID{}
	}
	return g.cell.incarnation
}

// State returns the current state of the grant, or GuardNone for the zero guard.
func (g RoleGuard) State() GuardState {
	if g.cell == nil {
		return GuardNone
	}
	return GuardState(g.cell.state.Load())
}

// Context returns a context that is cancelled when the guard is revoked. [context.Cause] returns the reason.
func (g RoleGuard) Context() context.Context {
	if g.cell == nil {
		ctx, cancel := context.WithCancelCause(context.Background())
		cancel(ErrFenced)
		return ctx
	}
	return g.cell.ctx
}

// CheckGranted is a weaker form of Check: it also accepts a valid guard that may not write yet. Use it
// before recording the guard's epoch in the database.
func (g RoleGuard) CheckGranted() error { return g.check(GuardGranted) }

// Check returns nil if the guard may write. Reconciliation and loops call it before every write.
//
// Check does not block. It checks on the monotonic clock how long ago a quorum last confirmed the view, so a process
// that resumes after a pause is refused even before any timer has fired.
func (g RoleGuard) Check() error { return g.check(GuardFenced) }

// CheckActive returns nil if the role's loops may run.
func (g RoleGuard) CheckActive() error { return g.check(GuardActive) }

func (g RoleGuard) check(least GuardState) error {
	c := g.cell
	if c == nil {
		return ErrFenced.Because("an uninitialized role guard may not write")
	}
	err := c.check(least)
	if err == nil {
		return nil
	}
	if c.traced.CompareAndSwap(false, true) {
		c.refused(c, err)
	}
	if err.Code == ErrUnconfirmed.Code {
		c.lost(c, err)
	}
	return err
}

func (c *guardCell) check(least GuardState) *Error {
	st := GuardState(c.state.Load())
	if !c.valid.Load() || st == GuardRevoked || st < least {
		return ErrFenced.Wrap(context.Cause(c.ctx), "%s epoch %d is %s", c.role, c.epoch, st)
	}
	now, confirmed := c.now(), c.confirmed()
	if age := now.Sub(confirmed); age > ConfirmationBound && age > c.bound() {
		return ErrUnconfirmed.Because("%s epoch %d: %s", c.role, c.epoch, freshness(confirmed, now))
	}
	return nil
}

// AwaitConfirmation waits until a quorum has confirmed this node's view at the time of the call or later. It returns an
// error if the guard is revoked or ctx is done first.
func (g RoleGuard) AwaitConfirmation(ctx context.Context) error {
	if err := g.CheckGranted(); err != nil {
		return err
	}
	for called := g.cell.now(); g.cell.confirmed().Before(called); {
		if err := backoff.Sleep(ctx, unconfirmedPoll); err != nil {
			return err
		}
		if err := g.CheckGranted(); err != nil {
			return err
		}
	}
	return nil
}

// Lost revokes the guard permanently, and returns once that is done. Call it when a write under the
// guard returns ErrFenced or has an unknown outcome. The guard's epoch is never used again.
func (g RoleGuard) Lost(cause error) {
	if g.cell != nil {
		g.cell.lost(g.cell, cause)
	}
}
