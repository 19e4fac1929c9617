// This file lets a background loop or service of the daemon report its status and the status of its goroutines. System.Tree shows them.

package actors

import (
	"context"
	"errors"
	"fmt"
	"runtime/pprof"
	"time"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// Label is the key of the pprof label whose value is the path of a goroutine's actor, loop or worker.
const Label = "actor"

// Entry is the handle with which a loop, service or worker updates its own row in the status listing that [System.Tree]
// returns. The zero Entry belongs to no tree. Its methods record nothing, but they still convert panics into errors.
type Entry struct {
	sys *System
	rec *record
}

type entryKey struct{}

// EntryOf returns the entry of the loop, service or worker that ctx belongs to, or the zero Entry if there is none.
func EntryOf(ctx context.Context) Entry {
	e, _ := ctx.Value(entryKey{}).(Entry)
	return e
}

// enter returns a context from which EntryOf returns e. It also sets the calling goroutine's pprof label to e's path in the actor tree.
func (e Entry) enter(ctx context.Context) context.Context {
	ctx = pprof.WithLabels(context.WithValue(ctx, entryKey{}, e), pprof.Labels(Label, e.rec.path))
	pprof.SetGoroutineLabels(ctx)
	return ctx
}

// Failed records a failure from which the code recovers by itself.
func (e Entry) Failed(err error) {
	if e.rec != nil {
		e.rec.failed(err, false)
		e.rec.extendStreak(e.sys.cfg.Now())
	}
}

// Succeeded resets the count of consecutive failures.
func (e Entry) Succeeded() {
	if e.rec != nil {
		e.rec.endStreak()
	}
}

// Report records the result of one attempt, for code that does its own retries. The result appears in the
// status of the loop, service or worker that ctx belongs to. Only the first of several consecutive failures
// is logged, and their count is reset a minute after the last one. Report does nothing if ctx is done.
func Report(ctx context.Context, err error) { ReportEvery(ctx, 0, err) }

// ReportEvery is like Report, for work that runs once per period. It delays the expiry of the
// consecutive-failure count by two periods, so that the count survives between attempts.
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

// CrashRequests returns a channel that receives a value when [System.Crash] is called for this loop. The loop should
// then panic with that value, at a point where it has no open transaction.
func (e Entry) CrashRequests() <-chan error {
	if e.rec == nil {
		return nil
	}
	return e.rec.crashRequests
}

// Protect calls f. If f panics, Protect logs the panic with its stack and returns it as an error.
func (e Entry) Protect(f func() error) error {
	err := tasks.Protect(f)
	if p := (*tasks.Panic)(nil); e.rec != nil && errors.As(err, &p) && p.Unlogged() {
		e.sys.log.Error(string(e.rec.kind)+" panicked", "actor", e.rec.path, "reason", p.Value, "stack", string(p.Stack))
	}
	return err
}

// Handle calls the function "request", which serves a peer's request, on the current goroutine. Profiles attribute
// that work to e's actor, but [System.Tree] does not list it. A panic is logged and returned as an error.
func (e Entry) Handle(ctx context.Context, request func(context.Context) error) error {
	if e.rec == nil {
		return tasks.Protect(func() error { return request(ctx) })
	}
	defer pprof.SetGoroutineLabels(ctx)
	inner := e.enter(ctx)
	return e.Protect(func() error { return request(inner) })
}

// Worker adds a child of e to the status listing of [System.Tree], and returns its handle. The child is listed until
// Remove is called, so a worker that has failed remains visible.
func (e Entry) Worker(key string) Entry {
	if e.rec == nil {
		return Entry{}
	}
	rec := &record{path: e.rec.path + "/" + key, parent: e.rec.path, kind: model.KindWorker, key: key, role: e.rec.role, epoch: e.rec.epoch, guard: e.rec.guard}
	e.sys.registry.add(rec, e.sys.cfg.Now())
	return Entry{e.sys, rec}
}

// Remove deletes a worker from the status listing of [System.Tree].
func (e Entry) Remove() {
	if e.rec != nil {
		e.sys.registry.remove(e.rec)
	}
}

// Run calls the given function once on the calling goroutine, and records the outcome in this worker's status. A panic is
// returned as an error. The panic is also recorded in the parent's status, so that it stays visible after the worker is removed.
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

// Together runs the given functions concurrently, as workers below EntryOf(ctx) in the actor tree. When
// one returns or panics, the contexts of the others are cancelled. Together waits for all of them, and
// returns the result of the first to finish. The caller's supervisor therefore restarts them as a group.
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
