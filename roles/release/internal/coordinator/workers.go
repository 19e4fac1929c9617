// Workers: one goroutine for each lane, so that a slow publisher delays only its own channel.

package coordinator

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/transport/backoff"
)

// workers belongs to one run of the loop. Only the loop's goroutine calls its methods.
type workers struct {
	log   *slog.Logger
	wake  func()
	lanes map[string]*worker
	all   sync.WaitGroup
}

type worker struct {
	promotion string
	interrupt context.CancelFunc // ends its publisher calls and its backoff
	done      chan struct{}
	panicked  error // valid once done is closed
}

func newWorkers(log *slog.Logger, wake func()) *workers {
	return &workers{log: log, wake: wake, lanes: map[string]*worker{}}
}

// start runs work unless the lane is busy. work gets a second context for its publisher calls, which ends when the
// task is abandoned. The first one must outlive that: a cancelled transaction has an unknown outcome and costs the epoch.
func (w *workers) start(ctx context.Context, lane string, t task, work func(ctx, calls context.Context) error) {
	if busy := w.lanes[lane]; busy != nil {
		if busy.promotion == t.ID && t.AbandonedBy != "" {
			busy.interrupt()
		}
		return
	}
	calls, interrupt := context.WithCancel(ctx)
	k := &worker{promotion: t.ID, interrupt: interrupt, done: make(chan struct{})}
	w.lanes[lane] = k
	w.all.Go(func() {
		defer func() {
			if r := recover(); r != nil {
				k.panicked = fmt.Errorf("the worker of %s panicked: %v\n%s", lane, r, debug.Stack())
			}
			interrupt()
			close(k.done)
			w.wake()
		}()
		if err := work(ctx, calls); err != nil && calls.Err() == nil {
			w.log.Warn("release work failed and will be retried", "lane", lane, "promotion", t.ID, "err", err)
			_ = backoff.Sleep(ctx, poll)
		}
	})
}

// reap frees the lanes of finished workers and returns their panics.
func (w *workers) reap() (err error) {
	for lane, k := range w.lanes {
		select {
		case <-k.done:
			delete(w.lanes, lane)
			err = errors.Join(err, k.panicked)
		default:
		}
	}
	return err
}

func (w *workers) wait() { w.all.Wait() }

// firstBackoff is the pause after the first failed attempt.
const firstBackoff = 250 * time.Millisecond

// call runs a publisher's method, and returns at the timeout or the end of ctx even if the method does not. A system
// call on a dead file server cannot be interrupted, and must not keep the role from ending. What such a call does
// later is harmless: files are never replaced and the pointer is compared before it is swapped.
func call[T any](ctx context.Context, timeout time.Duration, method func(context.Context) (T, error)) (T, error) {
	type result struct {
		value T
		err   error
	}
	var zero T
	if err := ctx.Err(); err != nil {
		return zero, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("no answer within %s", timeout))
	defer cancel()
	done := make(chan result, 1)
	go func() {
		var r result
		defer func() {
			if p := recover(); p != nil {
				r.err = fmt.Errorf("the publisher panicked: %v", p)
			}
			done <- r
		}()
		r.value, r.err = method(ctx)
	}()
	select {
	case r := <-done:
		return r.value, r.err
	case <-ctx.Done():
		return zero, context.Cause(ctx)
	}
}

// do is call for a method without a result.
func do(ctx context.Context, timeout time.Duration, method func(context.Context) error) error {
	_, err := call(ctx, timeout, func(ctx context.Context) (struct{}, error) { return struct{}{}, method(ctx) })
	return err
}
