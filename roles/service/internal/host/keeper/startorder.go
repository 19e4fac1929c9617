// This file delays an environment's first start until the environments that it uses on the same host are healthy. That concerns
// a boot, and a host that has just received the labels of both. A rollout never waits.

package keeper

import (
	"fmt"
	"strings"
	"time"
)

// firstStart is the state of the wait. It belongs to the environment's loop.
type firstStart struct {
	// allowed is set once the environment no longer waits, and stays set until the keeper exits.
	allowed bool
	// deadline is zero until the wait has begun.
	deadline time.Time
}

// waiting reports whether the environment has an instance to run and is holding it back.
func (s firstStart) waiting() bool { return !s.allowed && !s.deadline.IsZero() }

// orderFirstStart begins or finishes the wait.
func (e *environment) orderFirstStart() {
	if e.first.allowed {
		return
	}
	in := e.wishes()
	next := in.converging
	if next == nil && !in.booting {
		next = in.base
	}
	awaited := e.dependencies.awaited(e.name, usedBy(next))
	switch {
	case in.applying != nil, next != nil && len(awaited) == 0:
		e.first.allowed = true
	case next == nil:
		e.first.deadline = time.Time{}
	case !e.first.waiting():
		e.first.deadline = time.Now().Add(awaitUsedLimit)
		e.loop.WakeAt(e.first.deadline)
		e.output.Note(next.Revision.Version, "waiting for "+strings.Join(awaited, ", ")+" to become healthy on this host")
	case e.loop.Due(e.first.deadline):
		e.first.allowed = true
		e.output.Note(next.Revision.Version, fmt.Sprintf("starting without %s, after waiting for %s", strings.Join(awaited, ", "), awaitUsedLimit))
	}
}

// publishDependencies tells the other environments what this one uses, and whether they should wait for it.
func (e *environment) publishDependencies() {
	in := e.intent()
	newer := e.decision.wanted()
	hasWork := in.base != nil || in.applying != nil || newer != nil
	healthy := e.serving.unit != nil && e.serving.unit.Status().Healthy
	e.dependencies.publish(e.name, dependency{
		uses: usedBy(in.base, in.applying, newer), starting: hasWork && !healthy, stopTime: e.stopTime(), wake: e.loop.Wake,
	})
}
