// This file defines Operation, which represents a cluster-wide lock that this process holds. It checks that the lock is still held, and releases it.

package exclusive

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// Operation is one held exclusive operation. It has no time-to-live: the scope stays held until Complete. The operation
// is abandoned if the process is replaced, its node is removed or its coordinator role moves. All methods are safe for
// concurrent use.
type Operation struct {
	operations  *Operations
	scope       fsm.Scope
	epoch       fsm.Epoch
	guard       cluster.RoleGuard
	predecessor fsm.Epoch
	request     fsm.RequestID // the request id of the Raft command that completes the operation

	inspected atomic.Bool
	completed atomic.Bool
}

func newOperation(o *Operations, r Request, epoch, predecessor fsm.Epoch) *Operation {
	op := &Operation{operations: o, scope: r.Scope, epoch: epoch, guard: r.Guard, predecessor: predecessor, request: cluster.NewRequestID()}
	op.inspected.Store(predecessor == 0)
	return op
}

// Scope returns the scope that the operation holds.
func (op *Operation) Scope() fsm.Scope { return op.scope }

// Epoch returns the operation's fencing token, which is higher than every epoch issued before it.
func (op *Operation) Epoch() fsm.Epoch { return op.epoch }

// Predecessor is the epoch of the abandoned operation that this one took over; 0 when none.
func (op *Operation) Predecessor() fsm.Epoch { return op.predecessor }

// Inspect cleans up after the lock's previous holder, if that holder abandoned its operation. The callback must find out what the
// abandoned operation did in the database and in external systems, finish or undo it, and record the result. Until the callback
// returns nil, op cannot be used. Inspect may be called again after an error. It does nothing if no operation was abandoned.
func (op *Operation) Inspect(ctx context.Context, look func(context.Context) error) error {
	if op.inspected.Load() {
		return nil
	}
	if err := op.authority(); err != nil {
		return err
	}
	if err := look(ctx); err != nil {
		return ErrUninspected.Wrap(err, "the lock %s was taken over under epoch %d from an abandoned operation of epoch %d", op.scope, op.epoch, op.predecessor)
	}
	op.inspected.Store(true)
	return nil
}

// Check returns nil if the operation may take its next step. It is cheap, since it reads only atomics and the cached view;
// call it before each step. Once the operation is completed or abandoned, it returns an error of kind [cluster.Fenced]. If
// the lock was taken over from an abandoned operation, it returns ErrUninspected until Inspect is called. While no quorum
// confirms this node's view, it returns [cluster.ErrUnconfirmed], and the operation may continue later.
func (op *Operation) Check() error {
	if err := op.authority(); err != nil {
		return err
	}
	if !op.inspected.Load() {
		return ErrUninspected.Because("the lock %s was taken over under epoch %d from an abandoned operation of epoch %d, "+
			"whose effects have not been inspected yet", op.scope, op.epoch, op.predecessor)
	}
	return nil
}

// authority returns an error unless the committed view still shows this operation as the holder of its lock.
func (op *Operation) authority() error {
	if _, coordinated := op.scope.Coordinator(); coordinated {
		if err := op.guard.Check(); err != nil {
			return err
		}
	}
	v := op.operations.backend.View()
	switch {
	case !op.heldIn(v):
		return cluster.ErrFenced.Because("the cluster-wide lock %s is no longer held under epoch %d", op.scope, op.epoch)
	case v.Epoch < op.epoch:
		return cluster.ErrUnconfirmed.Because("the lock %s (epoch %d) is not yet in this node's committed state", op.scope, op.epoch)
	}
	if now := op.operations.now(); v.Stale(now) {
		return cluster.ErrUnconfirmed.Because("%s epoch %d: %s", op.scope, op.epoch, v.Freshness(now))
	}
	return nil
}

// viewPoll is how often await rereads the view. Polling is needed because there may be no notification when the view changes or a quorum confirms it.
const viewPoll = 50 * time.Millisecond

// await waits until this node's view shows that op holds the lock of its scope, and a quorum has
// confirmed that view. It returns early if op has lost the lock, or if ctx is cancelled.
func (op *Operation) await(ctx context.Context) {
	changed, stop := op.operations.backend.Changes()
	defer stop()
	again := time.NewTicker(viewPoll)
	defer again.Stop()
	for errors.Is(op.authority(), cluster.ErrUnconfirmed) {
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-again.C:
		}
	}
}

func (op *Operation) held() bool { return op.heldIn(op.operations.backend.View()) }

// heldIn reports whether the view shows this operation as the holder of its scope.
func (op *Operation) heldIn(v cluster.View) bool {
	if op.completed.Load() {
		return false
	}
	x, held := v.Held(op.scope)
	return v.Epoch < op.epoch || held && x.Epoch == op.epoch && !v.Abandoned(x)
}

// Complete releases the cluster-wide lock. Call it only once the operation's effects are known; until then the lock must stay held. Complete may
// be called again after a retryable error. An error of kind [cluster.Fenced] is permanent, and the lock's next holder must then inspect what
// this operation did.
func (op *Operation) Complete(ctx context.Context) error {
	switch {
	case op.completed.Load():
		return nil
	case !op.inspected.Load():
		return ErrUninspected.Because("the lock %s was taken over under epoch %d from an abandoned operation of epoch %d, "+
			"whose effects have not been inspected yet", op.scope, op.epoch, op.predecessor)
	}
	self := op.operations.backend.Self()
	_, err := op.operations.backend.Propose(ctx, fsm.Proposal{Request: op.request, Command: fsm.CompleteExclusiveOperation{
		Scope: op.scope, Owner: self.Node, Incarnation: self.Incarnation, Epoch: op.epoch,
	}})
	if err == nil {
		op.completed.Store(true)
	}
	return err
}
