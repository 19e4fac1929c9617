// This file implements a rollout on the host: taking its steps, and reverting them. The host also
// reverts by itself if orders stop arriving. The code calls that timeout the token.

package keeper

import (
	"cmp"
	"log/slog"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/home"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/restore"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/ports"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// rollout tracks this host's progress through a rollout. It decides whether the new instance (the
// candidate) should be running, but leaves starting and stopping its processes to other code.
type rollout struct {
	loop      *eventloop.Loop
	log       *slog.Logger
	processes *process.Set
	ports     *ports.Set
	steps     *steps
	save      func() error // writes the environment's state durably to disk

	progress progress
	ordered  *wire.Rollout // the rollout in the last order, or nil
	lease    string        // lease identifies a rollout whose `before` command is allowed to keep running after the rollout has finished.
	attempt  attempt
	before   *beforeRun // may still be running after its rollout has ended
	// keptRevision is the id of the revision of the rollout that wire.Order.Prepared names, or "".
	keptRevision string
}

// attempt is the part of a rollout's state that is not stored, and so is lost at a reboot.
type attempt struct {
	job     *job // the background job that carries out the rollout's next step
	trial   *trial
	expires time.Time // when the host reverts the rollout by itself, unless a newer order extends this deadline
	// suspended is set if the host rebooted after committing to the rollout. The candidate is then restarted only if the rollout goes live.
	suspended bool
	chosen    *restore.Choice      // what the check of a restore has chosen
	prepared  *restore.Replacement // the snapshot of a restore that has reached the step Ready
}

// beforeRun is one run of the `before` command.
type beforeRun struct {
	rollout string
	job     *job
}

// resume restores the rollout's saved progress when the keeper starts.
func (r *rollout) resume(p progress) {
	r.progress = p
	switch {
	case p.Ended || p.Failure != "":
	case p.Step == model.Committed:
		r.attempt.suspended = true
	case p.Step.Reaches(model.Prepared):
		r.failBlamelessly(wire.FailedByRestart)
	}
}

// reset discards all rollout state. It is called when the host has joined another fleet.
func (r *rollout) reset() {
	r.dropAttempt()
	r.progress, r.ordered, r.lease = progress{}, nil, ""
}

// follow starts, continues or finishes the host's rollout to match the coordinator's order o. `renewed` is true if
// o is newer than the previous order. `adopted` is the number of the live rollout that the host has switched to.
func (r *rollout) follow(o wire.Order, renewed bool, adopted uint64) {
	p, next := &r.progress, o.Rollout
	r.ordered, r.lease = next, o.Lease
	if o.Prepared == "" {
		r.keptRevision = ""
	} else if next != nil && next.ID == o.Prepared {
		r.keptRevision = next.Candidate.Revision.ID
	}
	if p.ID != "" && !p.Ended && (next == nil || next.ID != p.ID) {
		p.Ended = true
		p.Won = o.Live.Instance != nil && o.Live.Instance.ID == p.Candidate && (o.Live.ID == p.ID || o.Live.Number > adopted)
		r.dropAttempt()
	}
	switch {
	case next == nil:
	case next.ID != p.ID:
		*p = progress{ID: next.ID, Candidate: next.Candidate.ID}
		r.log.Info("rollout begins", "rollout", next.ID, "version", next.Candidate.Revision.Version)
	case p.Ended && !p.Won && p.Failure == "":
		p.Failure, p.Blameless = "the host had already reverted this rollout", true
	case renewed:
		r.attempt.expires = time.Now().Add(next.TokenTTL)
	}
}

// active returns the rollout in progress on this host. It returns nil if there is none, or if the rollout has finished, failed or been suspended.
func (r *rollout) active() *wire.Rollout {
	if r.progress.Ended || r.progress.Failure != "" || r.attempt.suspended {
		return nil
	}
	return r.ordered
}

// applying reports whether the rollout has reached the step at which the candidate should be running.
func (r *rollout) applying() bool {
	return r.isToApply() && !r.attempt.prepared.AwaitsSequences()
}

// isToApply reports whether the host has reached the step Applied, or is ready and has been told to.
func (r *rollout) isToApply() bool {
	a, reached := r.active(), r.progress.Step
	return a != nil && (reached.Reaches(model.Applied) || reached == model.Ready && a.Step.Reaches(model.Applied))
}

// readsSequences reports whether a restore is about to stop the old server. Its port is closed, so that no client can
// draw a number after the sequences were read.
func (r *rollout) readsSequences() bool { return r.isToApply() && r.attempt.prepared.AwaitsSequences() }

// needsVolumes reports whether the candidate or its `before` command is about to use the volumes, or has already used them.
func (r *rollout) needsVolumes() bool {
	a := r.active()
	migrates := a != nil && a.Before && a.Step.Reaches(model.Ready)
	return migrates || r.applying()
}

// intend adds the rollout's candidate to *in, which describes the instances that should run on this host.
func (r *rollout) intend(in *intent) {
	a, reached := r.active(), r.progress.Step
	if a == nil {
		return
	}
	in.candidate, in.staged, in.traffic = &a.Candidate, reached.Reaches(model.Staged), a.Traffic && reached.Reaches(model.Applied)
	if r.applying() {
		in.applying = in.candidate
	}
	in.closed = r.readsSequences()
}

// committed reports whether i is the rollout's candidate and has reached the step Committed on this host.
func (r *rollout) committed(i *wire.Instance) bool {
	return i != nil && i.ID == r.progress.Candidate && r.progress.Step == model.Committed
}

// noteSwitch records that the previous instance no longer serves requests. Reverting the rollout must then switch back to it.
func (r *rollout) noteSwitch() { r.progress.Switched = true }

// idle reports whether neither a rollout nor its `before` is in progress.
func (r *rollout) idle() bool { return r.active() == nil && r.before == nil }

func (r *rollout) canRevert() bool { return r.active() != nil && r.progress.Step != model.Committed }

func (r *rollout) checkToken() {
	if r.canRevert() && r.progress.Step.Reaches(model.Prepared) && r.loop.Due(r.attempt.expires) {
		r.failBlamelessly(wire.FailedByToken + ": it got no message from the coordinator for " + r.ordered.TokenTTL.String())
	}
}

func (r *rollout) fail(why string, log []string) {
	r.log.Warn("rollout failed on this host", "rollout", r.progress.ID, "why", why)
	r.dropAttempt()
	r.progress.Failure, r.progress.Log = why, log
	r.loop.Again()
}

// failBlamelessly fails the rollout, and records that the host caused the failure. The candidate is not at fault, so it may be tried again.
func (r *rollout) failBlamelessly(why string) {
	r.fail(why, nil)
	r.progress.Blameless = true
}

func (r *rollout) dropAttempt() {
	if r.before == nil || r.before.job != r.attempt.job { // Do not cancel a running `before` command here. judgeBefore decides whether to cancel it.
		r.attempt.job.Cancel()
	}
	r.attempt = attempt{}
}

// judgeBefore cancels a `before` command that is still running after its rollout is over. The coordinator can
// exempt the command through r.lease, because interrupting a migration can do more harm than letting it finish.
func (r *rollout) judgeBefore() {
	switch b := r.before; {
	case b == nil:
	case b.job.Done:
		r.before = nil
	case b.job != r.attempt.job && r.lease != b.rollout:
		b.job.Cancel()
	}
}

// nextStep returns the rollout step that the host should work on next, or NoStep if it must wait. "candidate" is the status
// of the new revision's main process. workersSteady is true if all workers of that revision have stayed up long enough.
func nextStep(reached, ordered model.Step, candidate process.Status, workersSteady bool) model.Step {
	switch {
	case reached.Reaches(ordered):
	case reached == model.NoStep:
		return model.Staged
	case reached == model.Staged:
		return model.Prepared
	case reached == model.Prepared:
		return model.Ready
	case reached == model.Ready && candidate.Steady && workersSteady:
		return model.Applied
	case reached == model.Applied && candidate.Healthy:
		return model.Verified
	case reached == model.Verified && candidate.Healthy:
		return model.Committed
	}
	return model.NoStep
}

// advance checks the candidate for failures, and takes the next step if the order asks for it.
func (r *rollout) advance(live adopted, permit home.Permit) {
	r.checkToken()
	if !r.canRevert() {
		return
	}
	var running *model.Revision
	if live.Base != nil && permit.Runs == home.Service {
		running = &live.Base.Revision
	}
	if r.readsSequences() {
		r.reachBy(model.Ready, r.steps.readSequences(*r.attempt.prepared, running))
		return
	}
	o, candidate := r.active(), process.Status{}
	if r.applying() {
		u := r.processes.Unit(o.Candidate.ID)
		if u == nil || !r.passesTrial(u) { // If the candidate is not running yet, serving.arrange is about to start it.
			return
		}
		// A filled server has already run on these files, and the site may be closed meanwhile.
		if r.attempt.prepared.IsFilled() || o.Proven && isHTTP(&o.Candidate) {
			u.SkipSteady()
		}
		candidate = u.Status()
	}
	rev := o.Candidate.Revision
	// Our load for PostgreSQL waits for its server by itself, so it may begin at once. Its result is taken only when the server is steady.
	if r.attempt.job == nil && r.progress.Snapshot.Dump && rev.Service.Backup.Kind == model.BackupPostgres {
		candidate.Steady = candidate.Healthy
	}
	switch step := nextStep(r.progress.Step, o.Step, candidate, r.processes.WorkersAre(&o.Candidate, process.IsSteady)); {
	case step == model.Staged:
		r.reachBy(step, r.steps.stageCandidate(*o, live.Base, o.Restore != nil || slices.Contains(live.Recent, rev.ID)))
	case step == model.Prepared:
		if why := checkPort(r.ports, &o.Candidate); why != "" {
			r.fail(why, nil)
			return
		}
		r.attempt.expires = time.Now().Add(o.TokenTTL)
		r.reachDurably(step)
	case step == model.Ready && o.Before && len(rev.Service.Before) > 0:
		if r.attempt.job == nil && permit.Runs != home.Service { // a backup is still reading the volumes
			return
		}
		r.reachBy(step, r.steps.before(rev))
		r.progress.BeforeFailed = r.active() == nil
		if r.attempt.job != nil {
			r.before = &beforeRun{rollout: o.ID, job: r.attempt.job}
		}
	case step == model.Ready && o.Restore != nil:
		r.reachBy(step, r.steps.fetch(*o, r.attempt.chosen, running))
	case step == model.Applied && r.attempt.prepared.NeedsFinish():
		r.reachBy(step, r.steps.finishRestore(rev, *r.attempt.prepared))
	// The coordinator has asked directly for the Verified step, so go there without saving and reporting Applied.
	case step == model.Applied && o.Step == model.Verified && !o.Traffic:
		r.reachBy(model.Verified, r.steps.verify(rev))
	case step == model.Ready, step == model.Applied:
		r.reach(step)
	case step == model.Verified:
		r.reachBy(step, r.steps.verify(rev))
	case step == model.Committed:
		r.reachDurably(step)
	}
}

// passesTrial reports whether the rollout's new instance has run without a failure so far. Otherwise it fails the rollout.
func (r *rollout) passesTrial(u *process.Unit) bool {
	if r.attempt.trial == nil {
		r.attempt.trial = newCandidateTrial(u)
	}
	if why := r.attempt.trial.failure(); why != "" {
		lines, ofWorker := u.LastLines()
		lines = withAdvice(lines, r.processes.Len() > 1 && !ofWorker)
		// Add advice about half-initialized volumes, except for a restore, which deletes its new volumes when it fails.
		if advice := u.FirstStartAdvice(); advice != "" && r.ordered.Restore == nil {
			lines = append(lines, "== advice: "+advice)
		}
		r.fail(why, lines)
		r.progress.HealthCommandFailed = !ofWorker && u.Status().FailedHealthCommand
		return false
	}
	if r.ordered.Traffic {
		r.attempt.trial.countErrors(r.ordered.MaxErrors, r.loop.Wake)
	}
	return true
}

func (r *rollout) reach(step model.Step) {
	r.progress.Step = step
	r.loop.Again()
}

func (r *rollout) reachDurably(step model.Step) {
	from := r.progress.Step
	r.reach(step)
	if err := r.save(); err != nil {
		r.progress.Step = from
		r.failBlamelessly(err.Error())
	}
}

// reachBy advances the rollout to the given step by running w in the background. The event loop calls it repeatedly.
// The first call starts w. Once w has finished, the next call records the step as reached, or fails the rollout.
func (r *rollout) reachBy(step model.Step, w work) {
	switch j := r.attempt.job; {
	case j == nil:
		r.attempt.job = eventloop.Start(r.loop, w)
	case j.Done && j.Result.err != nil:
		r.fail(j.Result.err.Error(), j.Result.log)
		r.progress.Blameless = j.Result.blameless
	case j.Done:
		r.attempt.job, r.progress.Files, r.progress.Image = nil, j.Result.files, cmp.Or(j.Result.image, r.progress.Image)
		r.progress.Warning, r.progress.Snapshot = cmp.Or(j.Result.warning, r.progress.Warning), cmp.Or(j.Result.snapshot, r.progress.Snapshot)
		r.attempt.chosen = cmp.Or(j.Result.chosen, r.attempt.chosen)
		r.attempt.prepared = cmp.Or(j.Result.prepared, r.attempt.prepared)
		r.reach(step)
	}
}

// confirmRevert marks a failed or aborted rollout as reverted on this host, by resetting its step to NoStep. If the host had
// switched to the candidate, that happens only once "restored" is true, meaning that the live instance is serving again.
func (r *rollout) confirmRevert(restored bool) {
	p := &r.progress
	if !p.Won && (p.Ended || p.Failure != "") && r.before == nil && (restored || !p.Switched) {
		p.Step, p.Switched = model.NoStep, false
	}
}

// report adds the rollout's progress to a report. If the rollout has failed, its log replaces any log that the report already has.
func (r *rollout) report(to *wire.Report) {
	p := r.progress
	to.Rollout, to.Step, to.Failure, to.Files, to.Image, to.Blameless = p.ID, p.Step, p.Failure, p.Files, p.Image, p.Blameless
	to.CandidateWarning, to.BeforeFailed = p.Warning, p.BeforeFailed
	to.HealthCommandFailed = p.HealthCommandFailed
	if !p.Snapshot.Time.IsZero() {
		to.Restored = p.Snapshot
		to.Snapshot = p.Snapshot.Summary() + ", version " + cmp.Or(p.Snapshot.Version, "unknown")
	} else {
		to.Snapshot = p.Snapshot.ID
	}
	if r.before != nil {
		to.Before = r.before.rollout
	}
	if p.Failure != "" {
		to.Log = p.Log
	}
}
