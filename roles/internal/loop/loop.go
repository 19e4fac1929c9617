// Package loop runs a role's step function repeatedly: when it is due or a wake-up arrives, and only while this daemon still holds the role (its guard is
// active).
package loop

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"golang.org/x/time/rate"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// maxFailures is how often in a row a step may fail before its loop ends and the supervisor restarts it.
const maxFailures = 5

// Outage is how long this node keeps a role while it cannot write to PostgreSQL. After that, it gives
// up the role when the next step fails. Without this limit, it would give up the role only after a
// write with an unknown outcome. An SQL error from a writable server never makes it give up the role.
const Outage = 5 * time.Second

// stepPatience is how long a step may take before its loop counts as stalled, unless Config.Patience says otherwise.
const stepPatience = 2 * time.Minute

// burstRefill sets how fast a loop regains its allowance of Config.Burst wake-ups: one in every interval of burstRefill * Config.Rest.
const burstRefill = 10

// A Step does one bounded piece of work. It returns the longest time to wait before the next step; 0 means no wait.
type Step func(context.Context, cluster.RoleGuard) (next time.Duration, err error)

// Tolerated wraps a step's error so that it neither restarts the loop nor moves the role.
// The error is shown in the loop's status, and the next step runs after the delay that the step returned.
func Tolerated(err error) error {
	if err == nil {
		return nil
	}
	return toleratedError{err}
}

type toleratedError struct{ error }

func (e toleratedError) Unwrap() error { return e.error }

// Config describes one loop.
type Config struct {
	Name string
	Step Step
	Wake *Wake // runs the step early; if nil, the step runs only when it is due
	// Rest rate-limits wake-ups: after a step, a wake-up cannot start the next step until Rest has passed. The first step is also delayed by Rest.
	Rest time.Duration
	// Burst is how many wake-ups may run the step at once, without the Rest pause, after the loop has been idle.
	Burst    int
	Retry    time.Duration                         // pause after a failed step
	Patience time.Duration                         // Patience is how long a step may take before it is reported as stalled. It defaults to two minutes.
	Writable func() (ok bool, since time.Duration) // reports whether PostgreSQL is writable, like store.Store.Writable
	Logger   *slog.Logger

	burst *rate.Limiter // set by Run
}

// Loop returns the loop for an actors.RoleSpec.
func (c Config) Loop() actors.Loop { return actors.Loop{Name: c.Name, Run: c.Run} }

// Run repeats the step until ctx ends, the guard is revoked or the step keeps failing.
func (c Config) Run(ctx context.Context, g cluster.RoleGuard) error {
	t := time.NewTimer(c.Rest)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return nil
	case <-t.C:
	}
	entry, failed := actors.EntryOf(ctx), 0
	c.burst = c.newBurst()
	for ctx.Err() == nil {
		if err := g.CheckActive(); err != nil {
			return err
		}
		select {
		case reason := <-entry.CrashRequests():
			panic(reason)
		default:
		}
		entry.Busy(cmp.Or(c.Patience, stepPatience))
		next, err := c.Step(ctx, g)
		entry.Idle()
		switch {
		case err == nil:
			failed, next = 0, aligned(next)
			entry.Succeeded()
		case ctx.Err() != nil:
			return nil
		case errors.As(err, new(toleratedError)):
			failed = 0
			actors.ReportEvery(ctx, next, err)
		default:
			if ok, since := c.Writable(); !ok && since >= Outage {
				return actors.Stuck(fmt.Errorf("PostgreSQL could not be written to for %s: %w", since.Round(time.Second), err))
			}
			if failed++; failed >= maxFailures || g.Check() != nil {
				return fmt.Errorf("%s: %w", c.Name, err)
			}
			c.Logger.Warn("a step failed and will be retried", "role", g.Role(), "loop", c.Name, "epoch", g.Epoch(), "err", err)
			entry.Failed(err)
			next = c.Retry
		}
		if next > 0 {
			c.wait(ctx, t, next)
		}
	}
	return nil
}

func (c Config) newBurst() *rate.Limiter {
	return rate.NewLimiter(rate.Every(burstRefill*c.Rest), c.Burst)
}

// aligned shortens a pause of whole seconds so that it ends on a full second. The daemon's other timers fire then too, which saves wake-ups.
func aligned(next time.Duration) time.Duration {
	if next <= 0 || next%time.Second != 0 {
		return next
	}
	return min(next, next-time.Second+tasks.Aligned(time.Second))
}

// wait sleeps for the given duration. A wake-up ends the sleep early, but not before c.Rest has
// passed. The sleep also ends soon after PostgreSQL becomes unavailable.
func (c Config) wait(ctx context.Context, t *time.Timer, next time.Duration) {
	rested := time.Now().Add(min(c.Rest, next))
	for left := next; ; {
		t.Reset(min(left, Outage))
		select {
		case <-ctx.Done():
			return
		case reason := <-actors.EntryOf(ctx).CrashRequests():
			panic(reason)
		case <-c.Wake.C():
			if rest := time.Until(rested); rest > 0 && (c.Burst == 0 || !c.burst.Allow()) {
				t.Reset(rest)
				select {
				case <-ctx.Done():
				case <-t.C:
				}
				select {
				case <-c.Wake.C(): // Discard a wake-up that arrived during the Config.Rest pause, because the loop is about to run anyway.
				default:
				}
			}
			return
		case <-t.C:
		}
		if left -= Outage; left <= 0 {
			return
		}
		if ok, _ := c.Writable(); !ok {
			return // PostgreSQL is unwritable, so run the next step now and let it fail. Otherwise an idle role would stay active without a database.
		}
	}
}

// Wake is a signal that wakes a loop. Several notifications before the loop wakes count as one. A nil Wake never fires.
type Wake struct{ c chan struct{} }

// NewWake makes a Wake with no wake-up pending.
func NewWake() *Wake { return &Wake{c: make(chan struct{}, 1)} }

// Notify wakes the loop. It never blocks.
func (w *Wake) Notify() {
	select {
	case w.c <- struct{}{}:
	default:
	}
}

// C returns the notification channel. Multiple Notify calls are coalesced into one value.
func (w *Wake) C() <-chan struct{} {
	if w == nil {
		return nil
	}
	return w.c
}
