// This file asks data.Data what the environment may do with its data in the current state, and applies the answer.

package keeper

import (
	"cmp"
	"errors"

	"github.com/forgeyard/forgeyard/roles/service/internal/home"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/guard"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

var errVolumesChange = errors.New("it was stopped because the environment's volumes are being restored or moved")

// dataFacts collects the state of the environment that data.Data needs for its decisions.
func (e *environment) dataFacts() guard.Facts {
	r, p := e.rollout, e.rollout.progress
	f := guard.Facts{Base: e.decision.Base, Writing: e.tasks.MayWrite() || r.before != nil}
	f.Stopped = e.processes.Len() == 0 && !e.processes.Stopping() && e.processes.WorkersOf() == ""
	f.Idle = f.Stopped && len(e.tasks.Revisions()) == 0 && r.before == nil
	f.Changing = r.needsVolumes() || e.decision.converging() || e.decision.watch != nil
	f.RollingOut, f.Leaving = r.active() != nil, e.Leaving
	if e.order != nil {
		f.Next = cmp.Or(e.order.Live.Instance, e.order.Dormant, e.unrestrictedIntent().candidate)
	}
	if r.applying() && r.ordered.Restore != nil {
		f.Restore = p.ID
	}
	if p.Step == model.Committed && (!p.Ended || e.order == nil) {
		f.Undecided = p.ID
	}
	return f
}

// advanceData decides which processes may use the volumes. Each iteration of the environment's loop
// must call it before deciding which instances should run.
func (e *environment) advanceData() {
	facts, before := e.dataFacts(), e.data.Guard.Permit()
	permit, effects := e.data.Advance(facts, e.rollout.attempt.prepared)
	if permit != before { // This iteration advanced the rollout before the data permit changed, so run the event loop again with the new permit.
		e.loop.Again()
	}
	if facts.Restore != "" {
		e.rollout.noteSwitch()
	}
	if effects.FailRestore != "" {
		e.rollout.failBlamelessly(effects.FailRestore)
	} else if permit.Refusal != "" && e.rollout.canRevert() && e.rollout.ordered.Restore == nil {
		e.rollout.failBlamelessly(permit.Refusal)
	}
	if effects.DropBase && e.decision.Base != nil {
		e.decision.setBase(nil)
	}
	if permit.StopCommands {
		e.tasks.StopAll(errVolumesChange)
	}
}

// within restricts the desired state to what the permit p allows to run on the current volumes:
// everything, only the candidate, or nothing. It returns a copy.
func (in intent) within(p home.Permit) intent {
	switch p.Runs {
	case home.Candidate:
		return intent{candidate: in.candidate, applying: in.applying, staged: in.staged, recent: in.recent, traffic: true, closed: true}
	case home.Nothing:
		return intent{recent: in.recent, booting: in.booting}
	}
	return in
}

// commandInstance returns the instance that tasks and one-off commands should run in, or nil if none may start now. The result stopped is true if the
// environment is stopped.
func (e *environment) commandInstance() (i *wire.Instance, stopped bool) {
	if e.data.Guard.Permit().Runs != home.Service {
		return nil, false
	}
	return cmp.Or(e.decision.Base, e.order.Dormant), e.decision.Base == nil
}

// dismiss tells each environment whether the fleet refuses this host's certificate as revoked.
func (es *environments) dismiss(dismissed bool) {
	for _, e := range es.all() {
		e.loop.Post(func() { e.data.Guard.Dismiss(dismissed) })
	}
}
