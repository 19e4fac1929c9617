// This file keeps a history's stream running, and tells others how far it has come.

package pglog

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// MaxLoss is the age from which the store has every commit, while a receiver is [Status.Current].
const MaxLoss = 5 * time.Second

// Status says how far a receiver has come.
type Status struct {
	Stored    Position  // the store has the log up to here
	SafeUntil time.Time // it has every commit that was acknowledged by then
	Current   bool      // it keeps up, so that SafeUntil is at most MaxLoss ago whenever something is committed
	Closed    bool      // the server has shut down, and the store has its whole log
	Problem   string    // why the last attempt has failed, until one succeeds
	Slot      SlotProblem
	Written   int64 // the bytes that this receiver has stored, without the padding of finished segments
	Refusals  int   // how often the server has refused its login
	// Unlogged is the last result of [Server.Unlogged]. It is nil until that is known, and for a shared server.
	Unlogged []string
	// Delays and DayBytes are set for a journal. The latter is what the store has got in the last 24 hours.
	Delays   []Delay
	DayBytes int64
}

// Receiver stores the log of a server. Its methods are safe for concurrent use.
type Receiver struct {
	Server  Server
	History History
	// Open returns the store. It is called again with each failure, so that refused credentials can be replaced.
	Open func(ctx context.Context, failure error) (Store, error)
	// Free returns the free space on the server's disk, in bytes. It is nil for a server that limits its slots itself.
	Free func() (int64, error)
	// Changed is called when Current, Closed, Unlogged or a problem has changed. It must not block.
	Changed func()
	// NeedsSlot reports whether the slot of a history must stay. If it is nil, all do.
	NeedsSlot func(history string) bool
	Logger    *slog.Logger // may be nil
	// A journal has a Feed in place of the Server. FoundGap gets the times of which it has no moments.
	Feed     Feed
	FoundGap func(restorepoint.Gap)
	requests chan *request

	mu      sync.Mutex
	status  Status
	wanted  Position      // the highest position for which somebody waits
	changes chan struct{} // is closed and replaced at each change of status
}

// Run streams the log until ctx is cancelled, and retries every failure except [ErrBroken]. The caller must then drop
// the history's slot.
func (r *Receiver) Run(ctx context.Context) error {
	if r.Feed != nil || r.History.IsJournal {
		return r.runJournal(ctx)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var watching tasks.Children
	defer watching.Wait()
	defer cancel(nil)
	slot := newSlotKeeper(r)
	watching.Go(func() { cancel(slot.run(ctx)) })
	if r.Free != nil {
		watching.Go(func() { r.watchUnlogged(ctx) })
	}
	var end tail
	var err error
	limit := pieceLimit(firstPiece)
	for pause := (backoff.Pause{First: 50 * time.Millisecond, Limit: 2 * time.Second}); ; {
		s := stream{Receiver: r, tail: &end, slot: slot, limit: &limit, lastFailure: err}
		err = s.run(ctx)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if errors.Is(err, errNextTimeline) {
			continue
		}
		r.update(func(status *Status) {
			status.Current, status.Problem = false, err.Error()
			if code := codeOf(err); code == forbiddenLogin || code == wrongPassword {
				status.Refusals++
			}
		})
		if errors.Is(err, ErrBroken) {
			return err
		}
		if !s.storedAt.IsZero() {
			pause.Reset()
		}
		_ = pause.Sleep(ctx) // The next attempt notices a cancellation.
	}
}

// Status returns the receiver's present state.
func (r *Receiver) Status() Status {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.status
}

// Await has the log stored at once up to a position, and returns when the store has it. It does not wait for a
// server that refuses the stream.
func (r *Receiver) Await(ctx context.Context, p Position) error {
	for refusals := r.Status().Refusals; ; {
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
		if status.Refusals > refusals {
			return errors.New(status.Problem)
		}
		select {
		case <-changes:
		case <-ctx.Done():
			if status.Problem != "" {
				return errors.New(status.Problem)
			}
			return fmt.Errorf("the continuous backup is behind: %w", context.Cause(ctx))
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
	hasOtherProblem := before.Problem != after.Problem || before.Slot.Cause != after.Slot.Cause
	isSameDelay := func(a, b Delay) bool { return a.Path == b.Path && a.Problem == b.Problem }
	hasOtherNames := !reflect.DeepEqual(before.Unlogged, after.Unlogged) ||
		!slices.EqualFunc(before.Delays, after.Delays, isSameDelay)
	if before.Current != after.Current || before.Closed != after.Closed || hasOtherProblem || hasOtherNames {
		r.Changed()
	}
}
