// This file keeps a history's stream running, and tells others how far it has come.

package pglog

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/tasks"
	"github.com/forgeyard/forgeyard/transport/units"
)

// MaxLoss is the age from which the store has every commit, while a receiver is [Status.Current].
const MaxLoss = 5 * time.Second

// watchEvery is how often a receiver that is behind measures the log that the server keeps for it.
const watchEvery = 2 * time.Second

// Status says how far a receiver has come.
type Status struct {
	Stored    Position  // the store has the log up to here
	SafeUntil time.Time // it has every commit that was acknowledged by then
	Current   bool      // it keeps up, so that SafeUntil is at most MaxLoss ago whenever something is committed
	Closed    bool      // the server has shut down, and the store has its whole log
	Problem   string    // why the last attempt has failed, until one succeeds
}

// Receiver stores the log of a server. Its methods are safe for concurrent use.
type Receiver struct {
	Server  Server
	History History
	// Open returns the store. It is called again after each failure, so that new credentials take effect.
	Open func(context.Context) (Store, error)
	// Affords reports whether the server's disk can afford to keep so many bytes of the log. It is nil for a server
	// that bounds its slots itself.
	Affords func(bytes int64) bool
	// Changed is called when Current, Closed or Problem has changed. It must not block.
	Changed func()

	mu      sync.Mutex
	status  Status
	wanted  Position      // the highest position for which somebody waits
	changes chan struct{} // is closed and replaced at each change of status
}

// Run streams the log until ctx is cancelled, and retries every failure except [ErrBroken]. The caller must then drop
// the history's slot.
func (r *Receiver) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var watching tasks.Children
	defer watching.Wait()
	defer cancel(nil)
	if r.Affords != nil {
		watching.Go(func() { r.watchDisk(ctx, cancel) })
	}
	var end tail
	for pause := (backoff.Pause{First: 50 * time.Millisecond, Limit: 2 * time.Second}); ; {
		s := stream{Receiver: r, tail: &end}
		err := s.run(ctx)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if errors.Is(err, errNextTimeline) {
			continue
		}
		r.update(func(status *Status) { status.Current, status.Problem = false, err.Error() })
		if errors.Is(err, ErrBroken) {
			return err
		}
		if !s.storedAt.IsZero() {
			pause.Reset()
		}
		_ = pause.Sleep(ctx) // The next attempt notices a cancellation.
	}
}

// watchDisk gives the history up before its slot fills the server's disk.
func (r *Receiver) watchDisk(ctx context.Context, giveUp context.CancelCauseFunc) {
	for backoff.Sleep(ctx, watchEvery) == nil {
		if r.Status().Current {
			continue
		}
		slot, err := r.Server.inspect(ctx, r.History)
		if kept := int64(slot.flushed - slot.kept); err == nil && !r.Affords(kept) {
			giveUp(fmt.Errorf("%w, because the disk could not keep the %s that the bucket lacked",
				ErrBroken, units.Bytes(kept)))
		}
	}
}

// Status returns the receiver's present state.
func (r *Receiver) Status() Status {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.status
}

// Await has the log stored at once up to a position, and returns when the store has it.
func (r *Receiver) Await(ctx context.Context, p Position) error {
	for {
		r.mu.Lock()
		r.wanted = max(r.wanted, p)
		if r.changes == nil {
			r.changes = make(chan struct{})
		}
		status, changes := r.status, r.changes
		r.mu.Unlock()
		if status.Stored >= p {
			return nil
		}
		select {
		case <-changes:
		case <-ctx.Done():
			if status.Problem != "" {
				return errors.New(status.Problem)
			}
			return fmt.Errorf("the log is behind: %w", context.Cause(ctx))
		}
	}
}

// isAwaited reports whether somebody waits for a position after `stored`, up to `received`.
func (r *Receiver) isAwaited(stored, received Position) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return stored < r.wanted && r.wanted <= received
}

func (r *Receiver) update(change func(*Status)) {
	r.mu.Lock()
	before := r.status
	change(&r.status)
	after := r.status
	if r.changes != nil {
		close(r.changes)
		r.changes = nil
	}
	r.mu.Unlock()
	if before.Current != after.Current || before.Closed != after.Closed || before.Problem != after.Problem {
		r.Changed()
	}
}
