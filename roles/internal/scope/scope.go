// Package scope holds a cluster-wide lock (an exclusive scope) for a role whose operations leave all their state in PostgreSQL.
package scope

import (
	"context"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/exclusive"
	"github.com/forgeyard/forgeyard/fsm"
)

// Holder acquires and releases one cluster-wide lock (an exclusive scope). It also takes over a lock that its
// previous owner abandoned. So before using it, do a fenced database read to learn how far that owner got.
type Holder struct {
	Scope      fsm.Scope
	Operations *exclusive.Operations
	View       func() cluster.View
	Timeout    time.Duration // Timeout limits each Raft proposal.
}

// Hold returns once this process holds the scope.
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

// Release frees the scope. It makes no Raft proposal if the scope is free.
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
