// This file contains the cluster-wide lock (an exclusive scope) that allows only one garbage collection in the fleet at a time.

package artifact

import (
	"context"
	"errors"
	"sync"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/exclusive"
	"github.com/forgeyard/forgeyard/fsm"
)

// Scope is the cluster-wide lock that garbage collection holds. See exclusive.Operation.
type Scope interface {
	Check() error                   // returns nil while the lock is still held, so that the next step may be taken
	Complete(context.Context) error // releases the lock; called once, at the end
}

// Begin acquires the cluster-wide lock for garbage collection.
type Begin func(context.Context) (Scope, error)

// Exclusively returns a Begin function that acquires GlobalGcCoordination, the cluster-wide garbage collection lock. An abandoned
// lock is taken over at once, because an interrupted collection needs no cleanup. This process may also still hold the lock after a
// failed Begin or Complete. The lock is then reused, since it would otherwise block all garbage collection until the process exits.
func Exclusively(ops *exclusive.Operations, view func() cluster.View) Begin {
	turn := make(chan struct{}, 1) // allows one collection at a time in this process
	return func(ctx context.Context) (Scope, error) {
		select {
		case turn <- struct{}{}:
		default:
			return nil, exclusive.ErrHeld.Because("this daemon is already collecting garbage")
		}
		op, err := take(ctx, ops, view)
		if err != nil {
			<-turn
			return nil, err
		}
		return taken{op, view().Generation, sync.OnceFunc(func() { <-turn })}, nil
	}
}

func take(ctx context.Context, ops *exclusive.Operations, view func() cluster.View) (*exclusive.Operation, error) {
	op, left := ops.Current(fsm.GlobalGcCoordination)
	if !left {
		r := exclusive.Request{Scope: fsm.GlobalGcCoordination}
		if state, held := exclusive.StateOf(view().View, r.Scope); state == exclusive.Unknown {
			r.Abandoned = held.Epoch
		}
		var err error
		if op, err = ops.Begin(ctx, r); err != nil {
			return nil, err
		}
	}
	nothing := func(context.Context) error { return nil }
	return op, op.Inspect(ctx, nothing)
}

// taken represents the cluster-wide garbage collection lock while this process holds it. Once the
// operation is completed, this process may start another collection, even if unlocking failed.
type taken struct {
	*exclusive.Operation
	generation fsm.Generation
	leave      func()
}

func (t taken) fence() fence { return fence{int64(t.generation), int64(t.Epoch())} }

// Complete implements Scope.
func (t taken) Complete(ctx context.Context) error {
	defer t.leave()
	return t.Operation.Complete(ctx)
}

func heldElsewhere(err error) bool { return errors.Is(err, exclusive.ErrHeld) }
