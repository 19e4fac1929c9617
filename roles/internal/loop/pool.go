// This file implements the worker pool: one goroutine for each key, so that slow or failing work delays only what has the same key.

package loop

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// The pause after an error or a panic doubles from firstBackoff to maxBackoff.
const (
	firstBackoff = 250 * time.Millisecond
	maxBackoff   = 30 * time.Second
)

// forgetAfter is how long a failed worker stays in the actor tree after its backoff has expired, if the loop does not start it again.
const forgetAfter = 2 * time.Minute

// workerPatience is how long a worker may run before it counts as stalled, unless Pool.Patience says otherwise.
const workerPatience = 15 * time.Minute

// Pool runs a loop's work concurrently, with one worker for each key. It belongs to one loop under one epoch, and only the loop's goroutine calls its methods.
type Pool[K comparable] struct {
	// MaxBackoff replaces the longest pause after a failure, if it is not zero.
	MaxBackoff time.Duration
	// Patience is how long a worker may run before it counts as stalled. Zero means workerPatience.
	Patience time.Duration

	entry   actors.Entry // the loop's entry in the actor tree
	wake    *Wake
	workers map[K]*worker // the workers that are running, have failed, or are kept in the actor tree by Plan
	// stepAt is the time of the loop's current iteration. Using one time throughout keeps a backoff from expiring between two calls of Start.
	stepAt time.Time
	slots  slots
	cancel context.CancelFunc // ends the workers' transactions
	ctx    context.Context    // the context for the loop's steps, and so also for its workers
	all    tasks.Children
}

type worker struct {
	entry    actors.Entry
	attempt  *attempt // nil between attempts
	inFlight bool     // if true, the worker stays in the actor tree after a successful attempt
	err      error    // the error of the last attempt
	failures int
	retryAt  time.Time
}

// attempt is one call of a worker's Work.
type attempt struct {
	interrupt context.CancelFunc
	awaited   atomic.Bool // awaited is true if more work is waiting for the same item, so the loop must be woken when this call finishes.
	done      atomic.Bool
	err       error // valid once done
}

// Work is the function that a worker runs. It must use the context "calls" for external calls, and ctx for database transactions.
// Interrupt cancels only "calls". A cancelled transaction would have an unknown outcome, which would force the role to give up its epoch.
type Work func(ctx, calls context.Context) error

// WithPool returns a loop whose step hands work to a pool. The function newStep is called for each run of the loop.
// The keys of finished workers are freed before each step, so what the step reads includes what they have committed.
//
// A restart of the loop interrupts the workers' external calls. Their transactions continue, and their keys stay busy.
func WithPool[K comparable](c Config, newStep func(*Pool[K]) Step) actors.Loop {
	return actors.Loop{Name: c.Name, Run: func(ctx context.Context, g cluster.RoleGuard) error {
		retained, release := actors.EntryOf(ctx).Retain(func() actors.Retained { return newPool[K](ctx, c.Wake) })
		defer release()
		p := retained.(*Pool[K])
		defer func() {
			for key := range p.workers {
				p.Interrupt(key)
			}
		}()
		c, step := c, newStep(p)
		c.Step = func(ctx context.Context, g cluster.RoleGuard) (time.Duration, error) {
			p.reap()
			return step(ctx, g)
		}
		return c.Run(p.ctx, g)
	}}
}

func newPool[K comparable](ctx context.Context, wake *Wake) *Pool[K] {
	p := &Pool[K]{entry: actors.EntryOf(ctx), wake: wake, workers: map[K]*worker{}, slots: newSlots()}
	p.ctx, p.cancel = context.WithCancel(ctx)
	return p
}

// Busy reports whether a worker is running for the given key.
func (p *Pool[K]) Busy(key K) bool { return p.workers[key] != nil && p.workers[key].attempt != nil }

// Running returns the number of workers that are running.
func (p *Pool[K]) Running() (n int) {
	for key := range p.workers {
		if p.Busy(key) {
			n++
		}
	}
	return n
}

// Await reports whether a worker is busy with key, without blocking. If one is, the loop will be woken when that worker finishes.
func (p *Pool[K]) Await(key K) bool {
	if !p.Busy(key) {
		return false
	}
	a := p.workers[key].attempt
	a.awaited.Store(true)
	if a.done.Load() {
		p.wake.Notify()
	}
	return true
}

// ready reports whether the key's worker is neither running nor backing off after a failure.
func (p *Pool[K]) ready(key K) bool {
	w := p.workers[key]
	return w == nil || !p.Await(key) && !p.stepAt.Before(w.retryAt)
}

// Start hands work to the worker for key, and reports whether it did. It returns false if that worker is busy, or is backing off
// after a failure. A busy worker wakes the loop when it finishes. Accepted work may still wait for a free slot; see slots.go.
func (p *Pool[K]) Start(ctx context.Context, key K, work Work) bool {
	return p.StartNamed(ctx, key, fmt.Sprint(key), work)
}

// StartNamed is like Start, but shows the given name in the actor tree. Use it if the key is not readable for people.
func (p *Pool[K]) StartNamed(ctx context.Context, key K, name string, work Work) bool {
	if !p.ready(key) {
		return false
	}
	p.launch(ctx, p.worker(key, name), work)
	return true
}

// Plan calls the function plan on the loop's goroutine, and runs the resulting Work in the worker for key.
// It does nothing if that worker is busy or backing off. A nil Work starts no goroutine, and also removes
// the key from the actor tree unless inFlight is true. A panic in plan counts as a failure of the worker.
func (p *Pool[K]) Plan(ctx context.Context, key K, inFlight bool, plan func() Work) {
	if !p.ready(key) {
		return
	}
	var work Work
	if err := tasks.Protect(func() error { work = plan(); return nil }); err != nil {
		work = func(_, _ context.Context) error { return err }
	}
	if work == nil && !inFlight {
		p.remove(key)
		return
	}
	w := p.worker(key, fmt.Sprint(key))
	w.inFlight = inFlight
	if work != nil {
		p.launch(ctx, w, work)
		return
	}
	// The callback "plan" found nothing to do, so the work that failed earlier is no longer needed. Run a no-op to clear the worker's failure.
	if w.err != nil {
		_ = w.entry.Run(ctx, func(context.Context) error { return nil })
	}
	w.err, w.failures, w.retryAt = nil, 0, p.stepAt
}

func (p *Pool[K]) worker(key K, name string) *worker {
	if p.workers[key] == nil {
		p.workers[key] = &worker{entry: p.entry.Worker(name)}
	}
	return p.workers[key]
}

func (p *Pool[K]) remove(key K) {
	if w := p.workers[key]; w != nil {
		w.entry.Remove()
		delete(p.workers, key)
	}
}

func (p *Pool[K]) launch(ctx context.Context, w *worker, work Work) {
	calls, interrupt := context.WithCancel(ctx)
	a, entry, inFlight, patience := &attempt{interrupt: interrupt}, w.entry, w.inFlight, p.patience()
	w.attempt = a
	p.all.Go(func() {
		defer interrupt()
		a.err = entry.Run(calls, func(calls context.Context) error {
			release := p.slots.take(calls)
			if release == nil {
				return nil
			}
			defer release()
			entry.Busy(patience)
			if err := work(ctx, calls); calls.Err() == nil {
				return err
			}
			return nil // An error from interrupted work is not a failure.
		})
		if a.err == nil && !inFlight {
			entry.Remove()
		}
		a.done.Store(true)
		if a.awaited.Load() {
			p.wake.Notify()
		}
	})
}

func (p *Pool[K]) patience() time.Duration { return cmp.Or(p.Patience, workerPatience) }

// Failures returns an error for each key whose worker has stalled or is failing.
func (p *Pool[K]) Failures() map[K]error {
	failures := map[K]error{}
	for key, w := range p.workers {
		if w.entry.Stalled() {
			failures[key] = fmt.Errorf("no progress for more than %s", p.patience())
		} else if w.err != nil {
			failures[key] = w.err
		}
	}
	return failures
}

// Interrupt cancels the external calls that the worker for key is making. It does nothing if that worker is idle.
func (p *Pool[K]) Interrupt(key K) {
	if p.Busy(key) {
		p.workers[key].attempt.interrupt()
	}
}

// reap frees the keys of finished workers, and starts the backoff of those that have failed.
func (p *Pool[K]) reap() {
	p.stepAt = time.Now()
	for key, w := range p.workers {
		switch a := w.attempt; {
		case a == nil && p.stepAt.Sub(w.retryAt) > forgetAfter: // the loop no longer has work for this key
			p.remove(key)
		case a == nil || !a.done.Load():
		case a.err == nil && w.inFlight:
			w.attempt, w.err, w.failures, w.retryAt = nil, nil, 0, p.stepAt
		case a.err == nil:
			p.remove(key)
		default:
			w.attempt, w.err, w.retryAt = nil, a.err, p.stepAt.Add(backoff.Delay(w.failures, firstBackoff, cmp.Or(p.MaxBackoff, maxBackoff)))
			w.failures++
		}
	}
}

// Close stops the workers, waits for them and removes them from the actor tree. WithPool calls it automatically.
func (p *Pool[K]) Close() {
	p.cancel()
	p.all.Wait()
	for key := range p.workers {
		p.remove(key)
	}
}
