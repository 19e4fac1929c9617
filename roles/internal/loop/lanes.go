// Lanes: one goroutine for each key, so that slow work delays only what has the same key.

package loop

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// Lanes belongs to one run of a loop. Only the loop's goroutine calls its methods.
type Lanes[K comparable] struct {
	wake    *Wake
	busy    map[K]*lane
	backoff map[K]setback
	all     sync.WaitGroup
}

type lane struct {
	interrupt context.CancelFunc
	awaited   atomic.Bool // the loop has more work for it
	done      atomic.Bool
	err       error // valid once done
	panicked  error // valid once done
}

type setback struct {
	failures int
	until    time.Time
}

// The pause after failed work doubles from firstBackoff to maxBackoff.
const (
	firstBackoff = 250 * time.Millisecond
	maxBackoff   = 30 * time.Second
)

// Work is what runs in a lane. calls also ends at Interrupt, and is for calls to the outside. Transactions must use
// ctx: a cancelled one has an unknown outcome and costs the epoch.
type Work func(ctx, calls context.Context) error

// WithLanes returns a loop whose step hands work to lanes. The loop returns only when all its lanes have ended.
// newStep is called for each run of the loop. Lanes that have finished are freed before each step, so what the step
// reads includes what they have committed.
func WithLanes[K comparable](c Config, newStep func(*Lanes[K]) Step) func(context.Context, cluster.RoleGuard) error {
	return func(ctx context.Context, g cluster.RoleGuard) error {
		ctx, cancel := context.WithCancel(ctx)
		l := &Lanes[K]{wake: c.Wake, busy: map[K]*lane{}, backoff: map[K]setback{}}
		defer l.all.Wait()
		defer cancel()
		c, step := c, newStep(l)
		c.Step = func(ctx context.Context, g cluster.RoleGuard) (time.Duration, error) {
			if err := l.reap(); err != nil {
				return 0, err
			}
			return step(ctx, g)
		}
		return c.Run(ctx, g)
	}
}

// Busy reports whether the key's lane is in use.
func (l *Lanes[K]) Busy(key K) bool { return l.busy[key] != nil }

// Start runs work and reports true, unless the key's lane is in use or pauses after a failure. If it is in use, the
// loop is woken when it becomes free.
func (l *Lanes[K]) Start(ctx context.Context, key K, work Work) bool {
	if busy := l.busy[key]; busy != nil {
		if busy.awaited.Store(true); busy.done.Load() {
			l.wake.Notify()
		}
		return false
	}
	if time.Now().Before(l.backoff[key].until) {
		return false
	}
	calls, interrupt := context.WithCancel(ctx)
	k := &lane{interrupt: interrupt}
	l.busy[key] = k
	l.all.Go(func() {
		defer func() {
			if r := recover(); r != nil {
				k.panicked = fmt.Errorf("the work on %v panicked: %v\n%s", key, r, debug.Stack())
			}
			interrupt()
			if k.done.Store(true); k.awaited.Load() || k.panicked != nil {
				l.wake.Notify()
			}
		}()
		if err := work(ctx, calls); calls.Err() == nil {
			k.err = err
		}
	})
	return true
}

// Interrupt ends the outside calls of the key's work, if any runs.
func (l *Lanes[K]) Interrupt(key K) {
	if busy := l.busy[key]; busy != nil {
		busy.interrupt()
	}
}

// reap frees the lanes of finished work and returns its panics.
func (l *Lanes[K]) reap() (panics error) {
	now := time.Now()
	for key, k := range l.busy {
		if !k.done.Load() {
			continue
		}
		delete(l.busy, key)
		panics = errors.Join(panics, k.panicked)
		if failures := l.backoff[key].failures; k.err != nil {
			l.backoff[key] = setback{failures + 1, now.Add(backoff.Delay(failures, firstBackoff, maxBackoff))}
		} else {
			delete(l.backoff, key)
		}
	}
	for key, b := range l.backoff {
		if now.Sub(b.until) > time.Hour { // its work has gone away
			delete(l.backoff, key)
		}
	}
	return panics
}
