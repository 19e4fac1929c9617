// This file closes the applications whose data is about to be replaced, stops them for the switch, and says when they
// start again.

package plan

import (
	"fmt"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// closureOn returns the closure in the order of one of the environment's hosts.
func (p orderPlanner) closureOn(h model.Host) (c wire.Closure) {
	if p.Served == nil || p.Deleted {
		return c
	}
	if returns := p.AwaitsReturn(p.term.Generation); returns || p.Closure != nil && p.Serves() {
		c.Writes, c.Pages = true, returns || p.Closure.Pages
	}
	if last := p.Served.Revision; (c.Writes || p.Maintenance != nil) && last.ServesPages() && p.Member(h) {
		c.Listen = last.Listen
	}
	return c
}

// WantsToStop reports whether the environment must be stopped now, because data that it uses is about to be switched.
func (p *Planner) WantsToStop() bool {
	return p.Closure != nil && p.Closure.Stops && p.Serves() && !p.Stopped() && !p.Deleted && !p.RestoresOwnData()
}

// WantsToReturn reports whether the environment was stopped for a closure that is over.
func (p *Planner) WantsToReturn() bool {
	if !p.AwaitsReturn(p.term.Generation) || p.Closure != nil || p.term.Gated {
		return false
	}
	wasRefused := p.Newest.RequestedBy == record.ByRestore && p.Newest.State == model.Refused
	return !wasRefused && len(p.Open()) == 0
}

// awaitedUser says which exit a restore waits for before its switch, or returns "".
func (p *Planner) awaitedUser(r *record.Rollout) string {
	for _, name := range r.StoppedUsers() {
		e := p.snapshot.Closed[name]
		if e == nil { // The restore has entered its phase in this step.
			return name + " to stop"
		}
		if what := p.snapshot.AwaitedExitOfUser(e, r.Restore.Absent); what != "" {
			return what
		}
	}
	return ""
}

// holdFailure returns why a restore no longer waits for the applications on its data, or "".
func (p *Planner) holdFailure(r *record.Rollout) string {
	if r.Progress.Phase != model.Hold {
		return ""
	}
	limit := record.StopMargin
	for _, name := range r.StoppedUsers() {
		if e := p.snapshot.Closed[name]; e != nil {
			limit = max(limit, e.StopTime())
		}
	}
	if what := p.awaitedUser(r); what != "" && p.age(later(r.Progress.Since, p.term.Since)) > limit {
		return fmt.Sprintf("it has waited %s for %s", limit, what)
	}
	return ""
}
