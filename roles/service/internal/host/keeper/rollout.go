// The host's part in a rollout: its steps, its token, and the revert.

package keeper

import (
	"cmp"
	"context"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// attempt is what a reboot forgets of a rollout.
type attempt struct {
	job       *job // of the next step
	trial     *trial
	expires   time.Time // of the token
	suspended bool      // rebooted after Committed: only the decision starts the candidate again
}

func (e *environment) resumeAfterBoot() {
	switch p := e.Rollout; {
	case p.Ended || p.Failure != "":
	case p.Step == model.Committed:
		e.attempt.suspended = true
	case p.Step.Reaches(model.Prepared):
		e.failBlamelessly(wire.FailedByRestart)
	}
}

// follow takes over an order's rollout. renewed says that the order's stamp is higher than the last.
func (e *environment) follow(o wire.Order, renewed bool) {
	p, r := &e.Rollout, o.Rollout
	if p.ID != "" && !p.Ended && (r == nil || r.ID != p.ID) {
		p.Ended = true
		p.Won = o.Live.Instance != nil && o.Live.Instance.ID == p.Candidate && (o.Live.ID == p.ID || o.Live.Number > e.Number)
		e.dropAttempt()
	}
	switch {
	case r == nil:
	case r.ID != p.ID:
		*p = progress{ID: r.ID, Candidate: r.Candidate.ID}
		e.log.Info("rollout begins", "rollout", r.ID, "version", r.Candidate.Revision.Version)
	case p.Ended && !p.Won && p.Failure == "":
		p.Failure, p.Blameless = "the host had already reverted this rollout", true
	case renewed:
		e.attempt.expires = time.Now().Add(r.TokenTTL)
	}
}

// active returns the rollout in which the host may go forward, or nil.
func (e *environment) active() *wire.Rollout {
	if p := e.Rollout; e.order == nil || p.Ended || p.Failure != "" || e.attempt.suspended {
		return nil
	}
	return e.order.Rollout
}

// applying returns the candidate if it is to run.
func (e *environment) applying() *wire.Instance {
	r, reached := e.active(), e.Rollout.Step
	if r != nil && (reached.Reaches(model.Applied) || reached == model.Ready && r.Step.Reaches(model.Applied)) {
		return &r.Candidate
	}
	return nil
}

func (e *environment) canRevert() bool { return e.active() != nil && e.Rollout.Step != model.Committed }

func (e *environment) checkToken() {
	if e.canRevert() && e.Rollout.Step.Reaches(model.Prepared) && e.due(e.attempt.expires) {
		e.failBlamelessly(wire.FailedByToken + ": it heard nothing from the coordinator for " + e.order.Rollout.TokenTTL.String())
	}
}

func (e *environment) fail(why string, log []string) {
	e.log.Warn("rollout failed on this host", "rollout", e.Rollout.ID, "why", why)
	e.dropAttempt()
	e.Rollout.Failure, e.Rollout.Log, e.changed = why, log, true
}

// failBlamelessly fails the rollout for a reason that lies with the host, so the same candidate may be tried again.
func (e *environment) failBlamelessly(why string) {
	e.fail(why, nil)
	e.Rollout.Blameless = true
}

func (e *environment) dropAttempt() {
	if e.before == nil || e.before.job != e.attempt.job { // judgeBefore decides about that one
		e.attempt.job.abandon()
	}
	e.attempt = attempt{}
}

// beforeRun is a start of `before`.
type beforeRun struct {
	rollout string
	job     *job
}

// judgeBefore stops a `before` whose rollout is over, unless it has a lease. A migration that is cut off halfway can do
// more harm than one that finishes.
func (e *environment) judgeBefore() {
	switch b := e.before; {
	case b == nil:
	case b.job.done:
		e.before = nil
	case b.job != e.attempt.job && e.order.Lease != b.rollout:
		b.job.abandon()
	}
}

// advance judges the candidate, and takes the next step if the order asks for it.
func (e *environment) advance() {
	if e.checkToken(); !e.canRevert() {
		return
	}
	r, a := e.active(), &e.attempt
	u := e.units[r.Candidate.ID]
	if e.applying() != nil {
		if u == nil {
			return // arrange starts it
		}
		if a.trial == nil {
			a.trial = newTrial(u)
		}
		if why := a.trial.failure(e, r.Traffic, r.MaxErrors); why != "" {
			e.fail(why, withAdvice(u.lastLines(), len(e.units) > 1 && u.blamed == nil))
			return
		}
	}
	if e.Rollout.Step.Reaches(r.Step) {
		return
	}
	switch e.Rollout.Step {
	case model.NoStep:
		e.reachBy(model.Staged, e.stageJob(r.Candidate.Revision))
	case model.Staged:
		a.expires = time.Now().Add(r.TokenTTL)
		e.reachDurably(model.Prepared)
	case model.Prepared:
		if !r.Before || len(r.Candidate.Revision.Service.Before) == 0 {
			e.reach(model.Ready)
			return
		}
		e.reachBy(model.Ready, func(ctx context.Context) result { return e.runBefore(ctx, r.Candidate.Revision) })
		if a.job != nil {
			e.before = &beforeRun{rollout: r.ID, job: a.job}
		}
	case model.Ready:
		if u.isSteady() && e.crewIs(&r.Candidate, (*unit).isSteady) {
			e.reach(model.Applied)
		}
	case model.Applied:
		if u.isHealthy() {
			e.reachBy(model.Verified, func(ctx context.Context) result { return e.verify(ctx, r.Candidate.Revision) })
		}
	case model.Verified:
		if u.isHealthy() {
			e.reachDurably(model.Committed)
		}
	}
}

func (e *environment) reach(step model.Step) { e.Rollout.Step, e.changed = step, true }

func (e *environment) reachDurably(step model.Step) {
	from := e.Rollout.Step
	e.reach(step)
	if err := e.save(); err != nil {
		e.Rollout.Step = from
		e.failBlamelessly(err.Error())
	}
}

// reachBy starts the work of a step, or takes its result.
func (e *environment) reachBy(step model.Step, work func(context.Context) result) {
	switch j := e.attempt.job; {
	case j == nil:
		e.attempt.job = e.startJob(work)
	case j.done && j.err != nil:
		e.fail(j.err.Error(), j.log)
		e.Rollout.Blameless = j.blameless
	case j.done:
		e.attempt.job, e.Rollout.Files, e.Rollout.Image = nil, j.files, cmp.Or(j.image, e.Rollout.Image)
		e.reach(step)
	}
}

func (e *environment) runBefore(ctx context.Context, rev model.Revision) result {
	unlock, err := e.locks.lock(ctx, string(Before))
	if err != nil {
		return result{err: err}
	}
	defer unlock()
	var last output.Tail
	err = e.runOnce(ctx, rev, Before, rev.Service.Before, time.Duration(rev.Service.Timeout), &last)
	return result{err: err, log: withAdvice(last.Lines(), false)}
}

// confirmRevert reports NoStep once a failed or aborted rollout has no effect on what is served.
func (e *environment) confirmRevert() {
	p := &e.Rollout
	if p.Won || !p.Ended && p.Failure == "" || e.before != nil {
		return
	}
	target := e.target()
	back := target == nil && e.front == nil && e.retiring == 0 && !e.asking() ||
		target != nil && e.front != nil && e.front.ID == target.ID && e.front.isHealthy() && e.crewIs(target, (*unit).isHealthy)
	if back || !p.Switched {
		p.Step, p.Switched = model.NoStep, false
	}
}
