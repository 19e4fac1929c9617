// This file records a role's epoch in its fence row ("raises the fence"), and runs fenced transactions, which check that epoch. They are the only way to
// write the columns that belong to a role.

package store

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// authority is a plain copy of a guard's role, generation, epoch and owner, which the database
// compares with the fence. Unlike a guard, it cannot be revoked.
type authority struct {
	role        int16
	generation  int64
	epoch       int64
	owner       string
	incarnation string
}

func authorityOf(g cluster.RoleGuard) authority {
	return authority{
		role: int16(g.Role()), generation: int64(g.Generation()), epoch: int64(g.Epoch()),
		owner: g.Owner().String(), incarnation: g.Incarnation().String(),
	}
}

// Queue implements Fence.
func (a authority) Queue(b *pgx.Batch) {
	b.Queue("SELECT coordination.fence($1, $2, $3)", a.role, a.generation, a.epoch)
}

// Fence is the check with which a write begins in a subsystem that serves both roles and ordinary clients. Such a write
// takes a Fence as a parameter, so the compiler makes each caller choose between FenceOf and FenceIn.
type Fence interface {
	// Queue adds the check to b, as its first statement. The transaction then fails with cluster.ErrFenced unless the
	// epoch is still current. Unlike Fenced, it does not revoke the guard if the commit's outcome is unknown, so the
	// write must be idempotent.
	Queue(b *pgx.Batch)
}

// FenceOf returns the fence for a write by the role that holds g.
func FenceOf(g cluster.RoleGuard) Fence { return authorityOf(g) }

// FenceIn returns the fence for a write by a client. It checks nothing, unless ctx comes from WithGuard.
func FenceIn(ctx context.Context) Fence {
	if a, ok := ctx.Value(guardKey{}).(authority); ok {
		return a
	}
	return unfenced{}
}

type unfenced struct{}

func (unfenced) Queue(*pgx.Batch) {}

type guardKey struct{}

// WithGuard returns a context that carries a role's guard, for a subsystem that begins its writes with QueueFence or
// FenceIn. The compiler cannot tell if a context lacks the guard, so prefer a function that takes the guard or a Fence.
func WithGuard(ctx context.Context, g cluster.RoleGuard) context.Context {
	return context.WithValue(ctx, guardKey{}, authorityOf(g))
}

// QueueFence adds a fence check to b if ctx carries a guard (see WithGuard). The transaction then fails with
// cluster.ErrFenced unless the guard's epoch is still current. The check must be the batch's first statement. Unlike
// Fenced, QueueFence does not revoke the guard if the commit's outcome is unknown, so the write must be idempotent.
func QueueFence(ctx context.Context, b *pgx.Batch) {
	FenceIn(ctx).Queue(b)
}

// Fenced runs the statements that the function fill queues, in one transaction and one round trip. Unless the role's
// fence is exactly at the guard's generation and epoch, nothing is written and the error is cluster.ErrFenced. The
// method's name means "protected by the fence", and the error's name "refused by it".
//
// A nil error means that the transaction has committed. The queries' callbacks see uncommitted results, so the caller
// must not acknowledge, dispatch or notify anything before Fenced returns nil. If the fence refuses the write or the
// outcome is unknown, Fenced revokes the guard; Classify distinguishes the two cases. After any other error, nothing
// was written and the guard stays valid.
//
// The function fill must not queue BEGIN, COMMIT or a statement that changes the isolation level. An error
// from a callback, including pgx.ErrNoRows, hides the result of the commit and makes the outcome unknown.
// Callbacks should therefore record their results and return nil.
func (s *Store) Fenced(ctx context.Context, g cluster.RoleGuard, fill func(*pgx.Batch)) (err error) {
	op, end := s.operation(ctx, OperationWrite, g)
	defer func() { end(err) }()
	if err := g.Check(); err != nil {
		return err
	}
	ctx, cancel := underGuard(ctx, g)
	defer cancel()
	wait, cancelWait := s.withTimeout(ctx)
	release, err := s.shares.take(wait, g.Role())
	cancelWait()
	if err != nil {
		if revoked := g.Check(); revoked != nil {
			return revoked
		}
		return explain(err)
	}
	defer release()
	err = s.sendFenced(ctx, s.fenced, authorityOf(g), op.sending(g), fill)
	switch Classify(err) {
	case Lost, Unknown:
		g.Lost(withoutPanic(err))
	}
	passOnPanic(err)
	return err
}

// sendFenced sends the fence check and the statements that "fill" queues as one batch. The batch is one implicit transaction,
// so it needs no BEGIN, COMMIT or ROLLBACK. Each statement gets a new MVCC snapshot, so the check sees the fence row as it is
// after the lock is acquired. The callback "recheck" runs once a connection is available, and its error aborts the write.
func (s *Store) sendFenced(ctx context.Context, p *pgxpool.Pool, a authority, recheck func() error, fill func(*pgx.Batch)) error {
	b := &pgx.Batch{}
	a.Queue(b)
	if fill != nil {
		fill(b)
	}
	return s.use(ctx, p, func(ctx context.Context, c *pgx.Conn) error {
		if err := recheck(); err != nil {
			return err
		}
		if err := s.failedOver(fsm.Role(a.role)); err != nil {
			return err
		}
		return s.sendBatch(ctx, p, c, b)
	})
}

// underGuard returns a copy of ctx that is also cancelled when the guard is revoked.
func underGuard(ctx context.Context, g cluster.RoleGuard) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(g.Context(), func() { cancel(context.Cause(g.Context())) })
	return ctx, func() {
		stop()
		cancel(nil)
	}
}

// AssertFence checks that the role's fence row still holds g's epoch, and revokes g if it does not. Other errors, such as a database outage, leave g
// valid. AssertFence writes nothing, and no built-in role calls it. A custom role that rarely writes can call it to notice that it has been replaced.
func (s *Store) AssertFence(ctx context.Context, g cluster.RoleGuard) (err error) {
	op, end := s.operation(ctx, OperationAssert, g)
	defer func() { end(err) }()
	if err := g.Check(); err != nil {
		return err
	}
	ctx, cancel := underGuard(ctx, g)
	defer cancel()
	err = s.sendFenced(ctx, s.reserved, authorityOf(g), op.sending(g), nil)
	if Classify(err) == Lost {
		g.Lost(err)
	}
	return err
}

// These constants limit how long RaiseFence takes.
const (
	raiseBudget = 5 * time.Second // the total for all attempts
	raiseRetry  = 50 * time.Millisecond
)

// RaiseFence records the guard's epoch in the role's fence row. The role must not read or write until it returns nil.
// Raising is idempotent, so RaiseFence retries when a reply is lost, for about 5 s in total.
//
// It returns cluster.ErrFenced if a later owner exists. ErrDatabaseAhead and ErrDatabaseHistory need an operator, and
// the role must stay unassigned until then.
func (s *Store) RaiseFence(ctx context.Context, g cluster.RoleGuard) (err error) {
	op, end := s.operation(ctx, OperationRaise, g)
	defer func() { end(err) }()
	ctx, cancel := underGuard(ctx, g)
	defer cancel()
	ctx, cancelBudget := context.WithTimeout(ctx, raiseBudget)
	defer cancelBudget()
	var lastErr error // the latest error, ignoring attempts cut short by the deadline
	for {
		if err := g.CheckGranted(); err != nil {
			return err
		}
		op.Sent = true
		err := s.raise(ctx, authorityOf(g))
		if lastErr == nil || ctx.Err() == nil {
			lastErr = err
		}
		switch code := state(err); {
		case err == nil:
			return g.CheckGranted()
		case code == "FY001":
			g.Lost(err)
			return err
		case code == "FY003":
			return s.explainHigherFence(ctx, g, err)
		case code == "55P03":
			return ErrRaiseBlocked.Wrap(err, "")
		case s.Refusal() != nil:
			// Report the rejected PostgreSQL server as a temporary failure. ErrDatabaseHistory counts as
			// permanent, and would keep the role unassigned even after the correct server is back.
			return ErrUnavailable.Because("%v", s.Refusal())
		case code == "FY004", Classify(err) == NotApplied && !Retryable(err):
			return err
		}
		select {
		case <-ctx.Done():
			return errors.Join(lastErr, context.Cause(ctx))
		case <-time.After(raiseRetry):
		}
	}
}

func (s *Store) raise(ctx context.Context, a authority) error {
	return s.use(ctx, s.reserved, func(ctx context.Context, c *pgx.Conn) error {
		_, err := c.Exec(ctx, "SELECT coordination.raise_fence($1, $2, $3, $4, $5)", a.role, a.generation, a.epoch, a.owner, a.incarnation)
		if err == nil {
			s.history.raisedOn.Store(fsm.Role(a.role), s.history.timeline.Load())
			s.committed()
		}
		return err
	})
}

// explainHigherFence chooses the error to return when the database's fence has a higher epoch than guard g. There are two possible
// causes. Usually the role has a new owner, and this node has not learned that yet. Otherwise Raft's committed state is behind the
// database. To tell them apart, it waits until a quorum has confirmed the view, plus a margin. If g is still valid, Raft is behind.
func (s *Store) explainHigherFence(ctx context.Context, g cluster.RoleGuard, cause error) error {
	if g.AwaitConfirmation(ctx) != nil {
		return cluster.ErrFenced.Wrap(cause, "a newer owner has taken over the role in the database")
	}
	select {
	case <-ctx.Done():
	case <-time.After(cluster.ConfirmationBound + raiseRetry):
	}
	if g.CheckGranted() != nil {
		return cluster.ErrFenced.Wrap(cause, "a newer owner has taken over the role in the database")
	}
	err := ErrDatabaseAhead.Wrap(cause, "%s: the database records a newer owner of this role than the committed epoch %d", g.Role(), g.Epoch())
	s.cfg.Logger.Error("the role cannot start, because the database has recorded a higher epoch than Raft",
		"role", g.Role(), "generation", g.Generation(), "epoch", g.Epoch(), "err", err)
	return fmt.Errorf("record the role's new epoch in the database: %w", err)
}
