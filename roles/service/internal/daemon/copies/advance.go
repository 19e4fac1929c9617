// This file decides a copy's next move. It is pure.

package copies

import (
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// patience is how long a step waits for a host after the coordinator has done its part.
const patience = 5 * time.Minute

// Facts is what the present step depends on.
type Facts struct {
	Now         time.Time
	Environment *record.Environment // the step's; nil if it has no row
	// Outcome describes Progress.Pending.
	Outcome
}

// Outcome is the state of a rollout or a command.
type Outcome struct {
	FinishedAt      *time.Time
	Succeeded       bool
	Reason, Warning string
}

// Move is what one transaction does beside storing the progress.
type Move int

// These are the moves. Begin and Stop store a request, whose id becomes Progress.Pending.
const (
	Wait Move = iota
	Begin
	Abort
	Stop
	Delete
)

// Advance returns the next progress and the move that goes with it.
func (c Copy) Advance(f Facts) (Progress, Move) {
	p, e := c.Present(), f.Environment
	if p.VisitedAt = c.Progress.VisitedAt; c.LastRequest != nil && c.LastRequest.After(p.VisitedAt) {
		p.VisitedAt = c.LastRequest.UTC()
	}
	c.Progress = p
	step, isBusy := c.Step()
	isOurs := e != nil && !e.Deleted && c.Owns(e.Settings)
	next := p
	next.Done, next.Pending = p.Done+1, ""
	switch {
	case !isBusy && !p.Erases && f.Now.After(c.ExpiresAt()):
		return Progress{Serial: p.Serial, Erases: true}, Wait
	case !isBusy:
		return p, Wait
	case step.Kind == Erase && !isOurs:
		return next, Wait
	case step.Kind == Erase:
		return p, erasure(e)
	case !isOurs:
		return c.Fail(step.Environment + " is no longer a part of it"), Wait
	case step.Kind == Place && e.Home.Host == c.Wanted.Host:
		return next, Wait
	case p.Pending == "":
		return p, Begin
	case step.Kind == Place && f.Now.Sub(c.Wanted.At) > patience:
		return c.Fail(c.Wanted.Host + " has not become the home of " + step.Environment), Wait
	case f.FinishedAt == nil:
		return p, Wait
	case !f.Succeeded:
		return c.Fail(step.Environment + ": " + f.Reason), Wait
	case step.Kind == Seed || e.Serves() && e.Reports[c.Wanted.Host].Serving == e.Live.Instance:
		if step.Kind == Restore && f.Warning != "" {
			next.Warning += step.Environment + ": " + f.Warning + "\n"
		}
		return next, Wait
	case f.Now.Sub(*f.FinishedAt) > patience:
		return c.Fail(c.Wanted.Host + " has not started " + step.Environment), Wait
	}
	return p, Wait
}

// Owns reports whether an environment was created for this copy. No other is ever stopped or erased.
func (c Copy) Owns(s model.Settings) bool {
	return s.Preview != nil && s.Preview.Of == c.Name && s.IsDisposable()
}

func erasure(e *record.Environment) Move {
	isAbortable := func(r record.Rollout) bool { return r.Action != model.Stop && r.AbortedBy == "" }
	switch open := e.Open(); {
	case slices.ContainsFunc(open, isAbortable):
		return Abort
	case len(open) > 0:
		return Wait
	case e.Serves():
		return Stop
	}
	return Delete
}

// Fail returns the progress after a failure. A copy that has never run is erased.
func (c Copy) Fail(reason string) Progress {
	return Progress{Serial: c.Wanted.Serial, Failure: reason, Erases: c.Wanted.Creates, VisitedAt: c.Progress.VisitedAt}
}
