// This file manages the pool of workers. It chooses a worker, loads a module into it, and replaces one that has exited.

package wasmhost

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

const (
	compileDeadline = 5 * time.Minute
	// startDeadline is the minimum timeout for initializing an instance.
	startDeadline = 2 * time.Second
	// spareIdle is how long a surplus worker process may stay idle before it is stopped.
	spareIdle = time.Minute
)

func enter(ctx context.Context, places chan<- struct{}) error {
	select {
	case places <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func leave(places <-chan struct{}) { <-places }

// withInstance runs f on a worker that has an instance of m.
func (h *Host) withInstance(ctx context.Context, m namedModule, f func(*worker) error) error {
	if err := enter(ctx, h.busy); err != nil {
		return err
	}
	defer leave(h.busy)
	try := func(w *worker) error {
		defer h.put(w)
		err := h.prepare(ctx, w, m)
		if err == nil {
			err = f(w)
		}
		if w.stopped && ctx.Err() == nil {
			h.cfg.Logger.Warn("a module process has exited; the next call starts another", "module", m.name, "pid", w.cmd.Process.Pid, "cause", err)
		}
		return err
	}
	// An idle worker process may have been killed externally. If so, it is safe to repeat the request on a
	// new one, because policy modules keep no state.
	if w := h.takeIdle(m.key); w != nil {
		if err := try(w); !errors.Is(err, errWorkerExited) {
			return err
		}
	}
	w, err := startWorker()
	if err != nil {
		return fmt.Errorf("its process cannot be started: %w", err)
	}
	return try(w)
}

// prepare compiles and starts m in the worker, skipping the steps that are already done.
func (h *Host) prepare(ctx context.Context, w *worker, m namedModule) error {
	if w.holds[m.key] == absent {
		if err := enter(ctx, m.loading); err != nil {
			return err
		}
		r, err := w.roundTrip(ctx, request{Op: opCompile, Key: m.key, Data: m.code, CacheEntry: h.cacheEntry(m.key)}, compileDeadline)
		leave(m.loading)
		if r.CacheProblem != "" {
			h.cfg.Logger.Warn("the cache of compiled code was not used", "module", m.name, "cause", r.CacheProblem)
		}
		if err != nil {
			return err
		}
	}
	if w.holds[m.key] == compiled {
		if _, err := w.roundTrip(ctx, request{Op: opStart, Key: m.key}, max(m.deadline, startDeadline)); err != nil {
			return fmt.Errorf("it does not start: %w", err)
		}
	}
	return nil
}

// takeIdle takes an idle worker process from the pool, or returns nil if there is none. It prefers one that has the module loaded, and then the one that was
// used last.
func (h *Host) takeIdle(key moduleKey) *worker {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.idle) == 0 {
		return nil
	}
	best := 0
	for i, w := range h.idle {
		if w.holds[key] >= h.idle[best].holds[key] {
			best = i
		}
	}
	w := h.idle[best]
	h.idle = slices.Delete(h.idle, best, best+1)
	for held := range w.holds {
		if h.shared[held] == nil {
			delete(w.holds, held)
			w.unload = append(w.unload, held)
		}
	}
	return w
}

// put returns a worker to the pool, and stops the oldest one if it has long been idle.
func (h *Host) put(w *worker) {
	if w.stopped {
		return
	}
	var spare *worker
	w.used = time.Now()
	h.mu.Lock()
	if len(h.idle) > 0 && w.used.Sub(h.idle[0].used) > spareIdle {
		spare, h.idle = h.idle[0], h.idle[1:]
	}
	h.idle = append(h.idle, w)
	h.mu.Unlock()
	if spare != nil {
		spare.stop()
	}
}
