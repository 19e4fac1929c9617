// Package scope acquires and holds a cluster-wide lock (an exclusive scope) on behalf of a role. It is
// meant for roles that keep the whole state of their operations in PostgreSQL.
package scope

import (
	"context"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/exclusive"
	"github.com/forgeyard/forgeyard/fsm"
)

// Holder acquires and releases one cluster-wide lock (an exclusive scope). It takes over an abandoned lock, whose previous owner
// may have left work half done. Callers must therefore first read that owner's progress from the database, in a fenced transaction.
type Holder struct {
	Scope      fsm.Scope
	Operations *exclusive.Operations
	View       func() cluster.View
	Timeout    time.Duration // Timeout limits each Raft proposal.
}

// Hold blocks until this process holds the cluster-wide lock h.Scope.
func (h Holder) Hold(ctx context.Context, g cluster.RoleGuard) error {
	_, err := h.operation(ctx, g)
	return err
}

func (h Holder) operation(ctx context.Context, g cluster.RoleGuard) (op *exclusive.Operation, err error) {
	ctx, cancel := context.WithTimeout(ctx, h.Timeout)
	defer cancel()
	op, held := h.Operations.Current(h.Scope)
	if !held {
		request := exclusive.Request{Scope: h.Scope, Guard: g}
		if state, lease := exclusive.StateOf(h.View().View, h.Scope); state == exclusive.Unknown {
			request.Abandoned = lease.Epoch
		}
		if op, err = h.Operations.Begin(ctx, request); err != nil {
			return nil, err
		}
	}
	if err := op.Inspect(ctx, func(context.Context) error { return nil }); err != nil {
		return nil, err
	}
	return op, op.Check()
}

// Release releases the cluster-wide lock h.Scope. It does nothing if nobody holds the lock.
func (h Holder) Release(ctx context.Context, g cluster.RoleGuard) error {
	if state, _ := exclusive.StateOf(h.View().View, h.Scope); state == exclusive.Free {
		return nil
	}
	op, err := h.operation(ctx, g)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, h.Timeout)
	defer cancel()
	return op.Complete(ctx)
}
