// The worker pool: one goroutine for each key, so that slow or failing work delays only what has the same key.

package loop

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// The pause after an error or a panic doubles from firstBackoff to maxBackoff.
const (
	firstBackoff = 250 * time.Millisecond
	maxBackoff   = 30 * time.Second
)

// forgetAfter is how long after its pause a failed worker stays in the tree, if the loop does not start it again.
const forgetAfter = 2 * time.Minute

// Pool belongs to one run of a loop. Only the loop's goroutine calls its methods.
type Pool[K comparable] struct {
	// MaxBackoff replaces the longest pause after a failure, if it is not zero.
	MaxBackoff time.Duration

	entry   actors.Entry // the loop's
	wake    *Wake
	workers map[K]*worker // those that run, and those that have failed
	stepAt  time.Time     // one time for a whole step, so that a pause cannot end between two calls of Start
	all     sync.WaitGroup
}

type worker struct {
	entry    actors.Entry
	attempt  *attempt // nil after a failure
	failures int
	retryAt  time.Time
}

// attempt is one call of a worker's Work.
type attempt struct {
	interrupt context.CancelFunc
	awaited   atomic.Bool // the loop has more work for the key
	done      atomic.Bool
	err       error // valid once done
}

// Work is what a worker does. calls also ends at Interrupt, and is for calls to the outside. Transactions must use
// ctx: a cancelled one has an unknown outcome and costs the epoch.
type Work func(ctx, calls context.Context) error

// WithPool returns a loop whose step hands work to a pool. The loop returns only when all its workers have ended.
// newStep is called for each run of the loop. The keys of finished workers are freed before each step, so what the
// step reads includes what they have committed.
func WithPool[K comparable](c Config, newStep func(*Pool[K]) Step) actors.Loop {
	return actors.Loop{Name: c.Name, Run: func(ctx context.Context, g cluster.RoleGuard) error {
		ctx, cancel := context.WithCancel(ctx)
		p := newPool[K](actors.EntryOf(ctx), c.Wake)
		defer p.close()
		defer cancel()
		c, step := c, newStep(p)
		c.Step = func(ctx context.Context, g cluster.RoleGuard) (time.Duration, error) {
			p.reap()
			return step(ctx, g)
		}
		return c.Run(ctx, g)
	}}
}

func newPool[K comparable](entry actors.Entry, wake *Wake) *Pool[K] {
	return &Pool[K]{entry: entry, wake: wake, workers: map[K]*worker{}}
}

// Busy reports whether the key's worker runs.
func (p *Pool[K]) Busy(key K) bool { return p.workers[key] != nil && p.workers[key].attempt != nil }

// Running counts the keys that are busy.
func (p *Pool[K]) Running() (n int) {
	for key := range p.workers {
		if p.Busy(key) {
			n++
		}
	}
	return n
}

// Start runs work and reports true, unless the key is busy or pauses after a failure. If the key is busy, the loop is
// woken when it becomes free.
func (p *Pool[K]) Start(ctx context.Context, key K, work Work) bool {
	return p.StartNamed(ctx, key, fmt.Sprint(key), work)
}

// StartNamed is Start for a key that means nothing to people. The tree shows the name instead.
func (p *Pool[K]) StartNamed(ctx context.Context, key K, name string, work Work) bool {
	w := p.workers[key]
	switch {
	case w == nil:
		w = &worker{entry: p.entry.Worker(name)}
		p.workers[key] = w
	case w.attempt != nil:
		if w.attempt.awaited.Store(true); w.attempt.done.Load() {
			p.wake.Notify()
		}
		return false
	case p.stepAt.Before(w.retryAt):
		return false
	}
	calls, interrupt := context.WithCancel(ctx)
	a := &attempt{interrupt: interrupt}
	w.attempt = a
	p.all.Go(func() {
		defer interrupt()
		a.err = w.entry.Run(calls, func(calls context.Context) error {
			if err := work(ctx, calls); calls.Err() == nil {
				return err
			}
			return nil // the error of interrupted work is no failure
		})
		if a.err == nil {
			w.entry.Remove()
		}
		if a.done.Store(true); a.awaited.Load() {
			p.wake.Notify()
		}
	})
	return true
}

// Interrupt ends the outside calls of the key's work, if any runs.
func (p *Pool[K]) Interrupt(key K) {
	if p.Busy(key) {
		p.workers[key].attempt.interrupt()
	}
}

// reap frees the keys of finished workers, and begins the pauses of those that have failed.
func (p *Pool[K]) reap() {
	p.stepAt = time.Now()
	for key, w := range p.workers {
		switch a := w.attempt; {
		case a == nil && p.stepAt.Sub(w.retryAt) > forgetAfter: // its work has gone away
			w.entry.Remove()
			delete(p.workers, key)
		case a == nil || !a.done.Load():
		case a.err == nil:
			delete(p.workers, key)
		default:
			w.attempt, w.retryAt = nil, p.stepAt.Add(backoff.Delay(w.failures, firstBackoff, cmp.Or(p.MaxBackoff, maxBackoff)))
			w.failures++
		}
	}
}

// close waits for the workers, whose contexts must have ended, and takes them out of the tree.
func (p *Pool[K]) close() {
	p.all.Wait()
	for _, w := range p.workers {
		w.entry.Remove()
	}
}
