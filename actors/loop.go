// This file runs a role's loops. A loop is restarted with backoff in the same epoch, until its guard is revoked or its
// restart budget is exhausted.

package actors

import (
	"errors"
	"fmt"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cluster/trace"
)

var errLoopReturned = errors.New("the loop returned although its role is still active")

// runLoop runs a loop and all of its restarts on the calling goroutine, so two runs never overlap.
func (t *roleInstance) runLoop(g cluster.RoleGuard, loop Loop) {
	rec := &record{
		path: t.path() + "/" + loop.Name, parent: t.path(), kind: model.KindLoop, role: t.role(), epoch: t.epoch,
		guard: g.State, crashRequests: make(chan error, 1),
	}
	t.sys.registry.add(rec, t.sys.cfg.Now())
	defer t.sys.registry.remove(rec)
	defer func() {
		if rec.retained != nil {
			rec.retained.Close()
		}
	}()
	crashes := failures{budget: t.sys.cfg.Budget}
	for inARow := 0; g.CheckActive() == nil; inARow++ {
		began := t.sys.cfg.Now()
		err := t.runOnce(rec, g, loop)
		if g.CheckActive() != nil {
			return // The guard was revoked. That is not a failure of the loop, and it has already been traced.
		}
		var stuck *stuckError
		if errors.As(err, &stuck) {
			rec.failed(err, false)
			t.giveUp(CodeStuck, fmt.Sprintf("loop %s: %v", loop.Name, err))
			return
		}
		now := t.sys.cfg.Now()
		if now.Sub(began) >= t.sys.cfg.Budget.Window {
			inARow = 0
		}
		again := crashes.add(now)
		rec.failed(err, again)
		rec.extendStreak(now)
		if !again {
			t.giveUp(CodeBudgetSpent, fmt.Sprintf("loop %s failed more than %d times in %s: %v",
				loop.Name, t.sys.cfg.Budget.Restarts, t.sys.cfg.Budget.Window, err))
			return
		}
		wait := t.sys.cfg.Backoff.wait(inARow)
		t.sys.log.Warn("a role's loop stopped and will be restarted", "loop", rec.path, "error", err, "restart_in", wait)
		if t.pause(wait) != nil {
			return
		}
	}
}

// Retained is state that outlives the restarts of a loop.
type Retained interface{ Close() }

// Retain returns the value that an earlier run of the loop retained in this epoch. If there is none, it calls create
// and retains the result. A loop can retain one value, which is closed when the loop stops permanently.
//
// Call the returned "release" function when the loop's current run returns. If e is not a loop's
// Entry, nothing is retained, and release closes the value.
func (e Entry) Retain(create func() Retained) (value Retained, release func()) {
	if e.rec == nil || e.rec.kind != model.KindLoop {
		value = create()
		return value, value.Close
	}
	if e.rec.retained == nil {
		e.rec.retained = create()
	}
	return e.rec.retained, func() {}
}

func (t *roleInstance) runOnce(rec *record, g cluster.RoleGuard, loop Loop) error {
	t.sys.trace(trace.LoopStart, t.role(), t.epoch, loop.Name)
	defer t.sys.trace(trace.LoopEnd, t.role(), t.epoch, loop.Name)
	rec.beginRun(t.sys.cfg.Now(), nil)
	defer rec.endRun(true)
	entry := Entry{t.sys, rec}
	err := entry.Protect(func() error { return loop.Run(entry.enter(g.Context()), g) })
	if err == nil {
		err = errLoopReturned
	}
	return err
}
