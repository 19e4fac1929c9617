// Entry: how the code of a loop or a service reports to its row of the tree, and adds rows for its own goroutines.

package actors

import (
	"context"
	"errors"
	"fmt"
	"runtime/pprof"
	"time"

	"github.com/forgeyard/forgeyard/transport/tasks"
)

// Label is the pprof label that names a goroutine's actor, loop or worker by its path.
const Label = "actor"

// Entry is one row of the tree, as the code that runs there sees it. The zero Entry belongs to no tree: its methods
// record nothing, and still turn panics into errors.
type Entry struct {
	sys *System
	rec *record
}

type entryKey struct{}

// EntryOf returns the entry of the loop, service or worker that was given ctx, or else the zero Entry.
func EntryOf(ctx context.Context) Entry {
	e, _ := ctx.Value(entryKey{}).(Entry)
	return e
}

// enter labels the calling goroutine with the entry's path, and returns a context that carries the entry.
func (e Entry) enter(ctx context.Context) context.Context {
	ctx = pprof.WithLabels(context.WithValue(ctx, entryKey{}, e), pprof.Labels(Label, e.rec.path))
	pprof.SetGoroutineLabels(ctx)
	return ctx
}

// Failed records a failure after which the code goes on by itself.
func (e Entry) Failed(err error) {
	if e.rec != nil {
		e.rec.failed(err, false)
		e.rec.extendStreak(e.sys.cfg.Now())
	}
}

// Succeeded ends a streak of failures.
func (e Entry) Succeeded() {
	if e.rec != nil {
		e.rec.endStreak()
	}
}

// Report records the result of one attempt in the row of ctx, for code that retries by itself. It logs the first failure of a
// streak. An error after the end of ctx is no failure, and a streak ends by itself a minute after its last failure.
func Report(ctx context.Context, err error) { ReportEvery(ctx, 0, err) }

// ReportEvery is Report for work that is tried once in each period.
func ReportEvery(ctx context.Context, period time.Duration, err error) {
	switch e := EntryOf(ctx); {
	case e.rec == nil || ctx.Err() != nil:
	case err == nil:
		e.Succeeded()
	default:
		e.rec.failed(err, false)
		if e.rec.extendStreakFor(e.sys.cfg.Now(), streakExpiry+2*period) == 1 {
			e.sys.log.Warn("work failed and will be retried", "actor", e.rec.path, "error", err)
		}
	}
}

// CrashRequests receives a value when System.Crash is called for a loop. The loop then panics with that value, at a
// point where it has no transaction open.
func (e Entry) CrashRequests() <-chan error {
	if e.rec == nil {
		return nil
	}
	return e.rec.crashRequests
}

// Protect calls f. It logs a panic with its stack, and returns the panic as an error.
func (e Entry) Protect(f func() error) error {
	err := tasks.Protect(f)
	if p := (*tasks.Panic)(nil); e.rec != nil && errors.As(err, &p) && p.Unlogged() {
		e.sys.log.Error(string(e.rec.kind)+" panicked", "actor", e.rec.path, "reason", p.Value, "stack", string(p.Stack))
	}
	return err
}

// Handle serves one request of a peer on the calling goroutine, which carries the entry's label meanwhile. A request
// gets no row of its own. Its panic is logged and returned as an error.
func (e Entry) Handle(ctx context.Context, request func(context.Context) error) error {
	if e.rec == nil {
		return tasks.Protect(func() error { return request(ctx) })
	}
	defer pprof.SetGoroutineLabels(ctx)
	inner := e.enter(ctx)
	return e.Protect(func() error { return request(inner) })
}

// Worker adds a row below the entry. The row stays until Remove, so a worker that has failed remains visible.
func (e Entry) Worker(key string) Entry {
	if e.rec == nil {
		return Entry{}
	}
	rec := &record{path: e.rec.path + "/" + key, parent: e.rec.path, kind: KindWorker, key: key, role: e.rec.role, epoch: e.rec.epoch, guard: e.rec.guard}
	e.sys.registry.add(rec, e.sys.cfg.Now())
	return Entry{e.sys, rec}
}

// Remove takes a worker's row out of the tree.
func (e Entry) Remove() {
	if e.rec != nil {
		e.sys.registry.remove(e.rec)
	}
}

// Run calls work once as the worker, on the calling goroutine, and records the outcome. A panic is returned as an
// error. It is also noted in the parent's row, which outlives the worker's.
func (e Entry) Run(ctx context.Context, work func(context.Context) error) error {
	if e.rec == nil {
		return tasks.Protect(func() error { return work(ctx) })
	}
	defer pprof.SetGoroutineLabels(ctx)
	inner, interrupt := context.WithCancel(e.enter(ctx))
	defer interrupt()
	e.rec.beginRun(e.sys.cfg.Now(), interrupt)
	err := e.Protect(func() error {
		e.rec.crashIfRequested()
		defer e.rec.crashIfRequested()
		return work(inner)
	})
	panicked := errors.As(err, new(*tasks.Panic))
	e.rec.endRun(err != nil)
	if err == nil {
		e.Succeeded()
		return nil
	}
	e.rec.failed(err, panicked)
	e.rec.extendStreak(e.sys.cfg.Now())
	if parent, ok := e.sys.registry.get(e.rec.parent); ok && panicked {
		parent.failed(fmt.Sprintf("worker %s: %v", e.rec.key, err), false)
	}
	return err
}

// Together runs each part as a worker of ctx's entry. When one part returns or panics, the contexts of the others end.
// Together waits for all of them and returns the first part's error, so the caller's supervisor restarts them as one.
func Together(ctx context.Context, parts ...Service) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ended := make(chan error, len(parts))
	for _, part := range parts {
		worker := EntryOf(ctx).Worker(part.Name)
		go func() {
			err := worker.Run(ctx, part.Run)
			worker.Remove()
			ended <- err
			cancel()
		}()
	}
	var first error
	for i := range parts {
		if err := <-ended; i == 0 {
			first = err
		}
	}
	return first
}
