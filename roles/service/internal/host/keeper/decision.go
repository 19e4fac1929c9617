// Adopting what the control plane has decided, and watching the new instance afterwards.

package keeper

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// convergence is the way to a decision's instance. For a candidate that is already healthy it takes no time.
type convergence struct {
	decision wire.Decision
	finalize bool // the instance was this host's candidate, so the watch applies
	job      *job
	staged   bool
	trial    *trial
	failures int
	retryAt  time.Time
	problem  string
	blocked  bool // its public port has been found taken
}

// keepRevisions is how many revisions that have been live stay on disk.
const keepRevisions = 3

// noteDecision starts or drops the convergence for a new order. It must see the rollout that the order ends.
func (e *environment) noteDecision(d wire.Decision) {
	c := e.convergence
	if c != nil && c.decision.ID == d.ID && c.decision.Number == d.Number {
		return
	}
	if c != nil {
		c.job.abandon()
	}
	e.convergence = nil
	if p := e.Rollout; d.Number > e.Number {
		finalize := d.Instance != nil && d.Instance.ID == p.Candidate && p.Step == model.Committed
		e.convergence, e.watch = &convergence{decision: d, finalize: finalize}, nil
	}
}

func (e *environment) converge() {
	c := e.convergence
	if c == nil {
		return
	}
	want := c.decision.Instance
	if want == nil || e.Base != nil && e.Base.ID == want.ID {
		e.adopt(nil)
		return
	}
	u := e.units[want.ID]
	// Workers follow a web that has been adopted, so their drain never delays the switch of the traffic.
	if u != nil && (u.isSteady() || u == e.front && u.wasSteady) && (e.overlaps(want) || e.crewIs(want, wasSteady)) {
		e.adopt(u)
		return
	}
	switch {
	case !e.due(c.retryAt):
	case u != nil:
		if c.trial == nil || c.trial.unit != u {
			c.trial, c.staged = newTrial(u), true
		}
		if why := c.trial.failure(e, false, 0); why != "" {
			c.blocked = u.portError != ""
			e.retryLater(why)
		}
	case c.staged: // arrange starts it
	case c.job == nil:
		c.job = e.startJob(e.stageJob(want.Revision))
	case c.job.done && c.job.err != nil:
		e.retryLater(c.job.err.Error())
	case c.job.done:
		c.staged = true
	}
}

func (e *environment) retryLater(why string) {
	c := e.convergence
	c.problem = fmt.Sprintf("cannot switch to %s: %s", c.decision.Instance.Revision.Version, why)
	e.log.Warn("convergence failed", "why", c.problem)
	c.retryAt = time.Now().Add(backoff.Delay(c.failures, time.Second, 5*time.Minute))
	c.job.abandon()
	c.job, c.trial, c.staged = nil, nil, false
	c.failures++
	e.changed = true
}

// converging returns the decision's instance if it is to run.
func (e *environment) converging() *wire.Instance {
	if c := e.convergence; c != nil && c.staged {
		return c.decision.Instance
	}
	return nil
}

// adopt makes the decision the host's own. u is its unit if that replaces another instance.
func (e *environment) adopt(u *unit) {
	c := e.convergence
	d := c.decision
	c.job.abandon()
	if u != nil && c.finalize && e.Base != nil && d.Watch > 0 {
		e.watch = &watch{prior: e.Base, trial: newTrial(u), maxErrors: d.MaxErrors, until: time.Now().Add(d.Watch)}
	}
	e.convergence, e.Decision, e.Number, e.Rejected, e.RejectedLog = nil, d.ID, d.Number, "", nil
	e.setBase(d.Instance)
	e.log.Info("adopted a decision", "decision", d.ID, "number", d.Number)
}

func (e *environment) setBase(i *wire.Instance) {
	e.Base, e.changed = i, true
	if i != nil {
		e.Recent = append(slices.DeleteFunc(e.Recent, func(id string) bool { return id == i.Revision.ID }), i.Revision.ID)
		e.Recent = e.Recent[max(0, len(e.Recent)-keepRevisions):]
	}
}

// watch is the time after a finalization in which the host switches back by itself.
type watch struct {
	prior     *wire.Instance
	trial     *trial
	maxErrors float64
	until     time.Time
}

func (e *environment) judgeWatch() {
	w := e.watch
	if w == nil {
		return
	}
	u := e.units[e.Base.ID]
	if u == nil { // a later candidate has taken its place, and may yet be reverted
		if e.due(w.until) {
			e.watch = nil
		}
		return
	}
	if u != w.trial.unit {
		w.trial = newTrial(u)
	}
	why := w.trial.failure(e, true, w.maxErrors)
	if u.wasSteady && !u.isHealthy() { // it served early and died between its commit and the decision
		why = cmp.Or(why, u.problem, "it is not healthy")
	}
	switch {
	case why != "":
		e.log.Warn("switching back", "version", u.Revision.Version, "why", why)
		e.watch, e.Rejected, e.RejectedLog = nil, why, u.lastLines()
		e.setBase(w.prior)
	case e.due(w.until) && !u.silent: // only time tells a busy process from one that hangs
		e.watch = nil
	}
}

// trial judges a unit by what happens to it from now on.
type trial struct {
	unit   *unit
	faults int
	tally  *proxy.Tally
}

func newTrial(u *unit) *trial {
	signal(u.hurry)
	return &trial{unit: u, faults: u.faults}
}

// failure says why the unit has failed; "" if it has not. With traffic its answers count too.
func (t *trial) failure(e *environment, traffic bool, maxErrors float64) string {
	u := t.unit
	switch {
	case u.portError != "":
		return u.portError
	case u.faults > t.faults:
		return u.problem
	case t.tally != nil:
		return t.tally.Exceeded()
	case traffic && u.backend != nil:
		t.tally = u.backend.Count(maxErrors, wire.MinRequests, func() { signal(e.wake) })
	}
	return ""
}
