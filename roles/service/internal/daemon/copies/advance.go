// This file decides a copy's next move. It is pure.

package copies

import (
	"cmp"
	"fmt"
	"maps"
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
	HasHost     bool                // the step's host is connected, or without one, any that has the labels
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
	next.Done, next.Pending, next.BeganAt = p.Done+1, "", f.Now.UTC()
	switch {
	case !isBusy && !p.Erases && !c.IsStaging() && f.Now.After(c.ExpiresAt()):
		return Progress{Serial: p.Serial, Erases: true}, Wait
	case !isBusy:
		return p, Wait
	case step.Kind == Erase && !isOurs:
		return next, Wait
	case step.Kind == Erase:
		return p, erasure(e)
	case !isOurs:
		return c.Fail(step.Environment + " is no longer a part of it"), Wait
	case step.Kind == Halt && erasure(e) == Delete:
		return next, Wait
	case step.Kind == Halt:
		return p, erasure(e)
	case step.Kind == Place && c.isPlaced(e, step.Host):
		return next, Wait
	case p.Pending == "" && !f.HasHost && f.Now.Sub(cmp.Or(p.BeganAt, c.Wanted.At)) < patience:
		return p, Wait // The hosts connect again after a restart of their daemon.
	case p.Pending == "":
		p.BeganAt = f.Now.UTC()
		return p, Begin
	case step.Kind == Place && f.Now.Sub(p.BeganAt) > patience:
		return c.Fail(step.Host + " has not become the home of " + step.Environment), Wait
	case f.FinishedAt == nil:
		return p, Wait
	case !f.Succeeded && step.Kind == SetPassword: // Its files are its own, and have none of production's passwords.
		next.Warning += step.Environment + " may still have its earlier password: " + f.Reason + "\n"
		return next, Wait
	case !f.Succeeded && step.IsRollout():
		failed := c.Fail(step.Environment + ": " + f.Reason)
		if !failed.Erases {
			failed.Pending = p.Pending
		}
		return failed, Wait
	case !f.Succeeded:
		return c.Fail(fmt.Sprintf("%s has failed: %s", c.Status().Doing, f.Reason)), Wait
	case !step.IsRollout() || Server(e, step.Host) != "":
		if step.Kind == Restore && f.Warning != "" {
			next.Warning += step.Environment + ": " + f.Warning + "\n"
		}
		return next, Wait
	case f.Now.Sub(*f.FinishedAt) > patience:
		return c.Fail(cmp.Or(step.Host, "its host") + " has not started " + step.Environment), Wait
	}
	return p, Wait
}

// IsRollout reports whether the step starts a version.
func (s Step) IsRollout() bool { return s.Kind == Deploy || s.Kind == Restore }

// isPlaced reports whether a host is an environment's home. A staging copy names its own host again, because that lets
// it start after its volumes have been lost.
func (c Copy) isPlaced(e *record.Environment, host string) bool {
	isAccepted := c.Progress.Pending != "" && e.Home.Request == c.Progress.Pending && e.Reports[host].Refusal == ""
	return e.Home.Host == host && (isAccepted || !c.IsStaging())
}

// Server returns a host that serves the live revision, or "". If `only` names a host, no other counts.
func Server(e *record.Environment, only string) string {
	for _, host := range slices.Sorted(maps.Keys(e.Reports)) {
		if e.Serves() && e.Reports[host].Serving == e.Live.Instance && host == cmp.Or(only, host) {
			return host
		}
	}
	return ""
}

// Owns reports whether an environment was created for this copy. No other is ever stopped or erased.
func (c Copy) Owns(s model.Settings) bool {
	if c.IsStaging() {
		return s.Preview == nil && s.CopyOf != "" && s.CopyOf == c.Wanted.Originals[s.Name]
	}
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
