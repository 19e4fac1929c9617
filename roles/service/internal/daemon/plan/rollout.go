// This file takes the running rollout through its phases. A failure, a deadline, a lost host or an abort makes it
// revert.
//
// A rollout goes live only when every one of its hosts reports, under this epoch, that it has committed. One that has
// begun to revert never goes forward again. A rollback or a stop has no phases: it goes live at once (claim.go).

package plan

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

var imageDigest = lazyregexp.New(`^sha(256|512):[0-9a-f]{64,128}$`)

// rolloutPlanner advances one environment's rollouts in memory, and collects the changes that must be written to the database.
type rolloutPlanner struct {
	*Planner
	changed   []record.Rollout
	receipt   *model.Receipt
	binding   *Binding
	variables *record.VariableUpdate
	backups   []model.MigrationBackup
}

func (p *rolloutPlanner) store(r *record.Rollout) { p.changed = append(p.changed, *r) }

// advance moves the running rollout forward by at most one phase, so that each phase and its orders are stored before the next
// phase begins. A rollout on a single host can advance further, if that host has already done the phase's work; see orderedStep.
func (p *rolloutPlanner) advance() {
	switch r := p.Running; {
	case r == nil:
	case r.RestoresExternal():
		p.advanceExternal(r)
	case r.Progress.Phase == model.Revert:
		p.awaitRevert(r)
	// A rollback or stop normally goes live at once. Only 0.3.0 has stored one as running, so make that live now.
	case r.Wins() && r.AbortedBy == "" && r.Progress.Generation == p.term.Generation:
		p.decide(r)
	default:
		p.forward(r)
	}
}

func (p *rolloutPlanner) drop(r *record.Rollout, state model.State, reason string) {
	r.State, r.Progress.Reason = state, reason
	p.store(r)
}

func (p *rolloutPlanner) enter(r *record.Rollout, phase model.Phase) {
	if r.Progress.Phase != phase {
		r.Progress.Phase, r.Progress.Phases = phase, append(r.Progress.Phases, model.PhaseStart{Phase: phase, At: p.now()})
	}
	r.Progress.Since, r.Progress.Epoch = p.now(), p.term.Epoch
	p.store(r)
}

func (p *rolloutPlanner) forward(r *record.Rollout) {
	var behind []string
	for i, h := range r.Progress.Hosts {
		if report, fresh := p.report(r, h); !fresh || !report.Step.Reaches(stepOf(r, i)) || p.isSilentCanary(r, i) {
			behind = append(behind, h)
			// Keep waiting while the host reports that the service's `before` command is running. Checking the
			// command's lease is not enough, because restoring the database may have erased the lease.
		} else if r.Progress.Phase == model.Prepare && runsBefore(r) && report.Before != "" {
			behind = append(behind, h)
		}
	}
	if (oldHome{p.Planner, r}).behind() {
		behind = append(behind, r.Progress.OldHome)
	}
	f := p.failure(r)
	waited, limit := p.age(r.Progress.Since), timeout(r)+restoreTime(r)
	switch {
	case f.reason != "":
	case r.Progress.Epoch != p.term.Epoch: // time without a coordinator does not count towards a timeout
		p.enter(r, r.Progress.Phase)
		return
	case p.leaveOut(r):
		return
	case p.stoppingBeforeStart(r) != "":
		if p.age(p.term.Since) < reconnectTime { // A new coordinator waits for the hosts to reconnect before it leaves any out.
			return
		}
		f = failure{reason: p.stoppingBeforeStart(r) + " is stopping, and cannot be left out; repeat the command when it is back", blameless: true}
	case behind != nil && waited > limit:
		f = failure{reason: fmt.Sprintf("%s did not finish the phase %s within %s", record.Names(behind), r.Progress.Phase, limit), blameless: true}
	case behind != nil, r.Progress.Phase == model.Soak && waited < time.Duration(r.Policy.Soak):
		return
	case p.awaitsApplication(r):
		return
	case len(p.abandonedVolumes(r)) > 0:
		f = p.volumeFailure(r)
	case r.Progress.Phase == model.BackUp && p.awaitBackups(r):
		return
	case r.Progress.Phase == model.Fetch && r.Action == model.Restore && p.snapshot.AwaitsUsedRestore(r):
		// Wait, because the service could not start while an environment that it uses is being restored.
		return
	default:
		p.next(r)
		if p.passedAhead(r) {
			p.forward(r)
		}
		return
	}
	p.revert(r, f)
}

// failure is why a rollout reverts.
type failure struct {
	reason    string
	log       []string
	blameless bool // blameless is true if the failure was caused by the fleet, and not by the new revision.
}

func (p *rolloutPlanner) revert(r *record.Rollout, f failure) {
	if advice := r.Overlay.RemovedSecretsAdvice(r.Environment, r.Revision.Stored); advice != "" && r.Progress.Phase == model.Stage {
		// The rollout may have failed because a host lacked a secret in the Stage phase. Add the advice here,
		// because only the coordinator knows which secrets were added with `env var`.
		f.reason += "; " + advice
	}
	if p.interruptsBefore(r) {
		f.reason += "; " + wire.StatementMayRun
	}
	r.Progress.Reason, r.Progress.Log, r.Progress.Blameless = f.reason, f.log, f.blameless || r.Restore != nil
	p.enter(r, model.Revert)
}

// failure returns why the rollout must revert, or the zero value. A fault of the candidate takes precedence over a fault of
// the fleet.
func (p *rolloutPlanner) failure(r *record.Rollout) failure {
	switch {
	case r.AbortedBy != "":
		return failure{reason: r.AbortReason()}
	case r.Progress.Generation != p.term.Generation:
		return failure{reason: "the database was recovered while it ran, so its rows may be behind the hosts", blameless: true}
	}
	ofFleet := failure{reason: oldHome{p.Planner, r}.failure(), blameless: true}
	for i, h := range r.Progress.Hosts {
		switch report := p.Reports[h]; {
		case report.Rollout == r.ID && report.BlamesCandidate():
			return failure{reason: h + ": " + report.Failure, log: report.Log}
		case report.Rollout == r.ID && report.Step.Reaches(model.Verified) && report.Files != r.FilesDigest:
			return failure{reason: h + ": its files differ from the release's"}
		case report.Rollout == r.ID && report.Step.Reaches(model.Staged) && r.Revision.Unresolved() && !imageDigest.MatchString(report.Image):
			return failure{reason: h + ": it names no digest of the image"}
		case p.lost(h) && p.isSilentCanary(r, i) && p.mayHarmNextCanary(r):
			return failure{reason: fmt.Sprintf("the canary %s has been absent for %s; the new version may have taken it down", h, record.TokenTTL)}
		case ofFleet.reason != "":
		case report.Rollout == r.ID && report.Failure != "":
			ofFleet.reason, ofFleet.log = h+": "+report.Failure, report.Log
		case p.downgrades(r, h):
			ofFleet.reason = p.describeHold(h)
		case p.lost(h):
			ofFleet.reason = fmt.Sprintf("%s has been absent for %s", h, record.TokenTTL)
		}
	}
	ofFleet.reason = cmp.Or(ofFleet.reason, p.undoFailure(r), p.holdFailure(r), p.backupFailure(r))
	if ofFleet.reason == "" && p.yieldsToDeployment(r) {
		ofFleet.reason = "a deployment was requested meanwhile, and goes first; repeat the change of variables"
	}
	return ofFleet
}

func (p *rolloutPlanner) describeHold(host string) string {
	return fmt.Sprintf("%s runs %s, which the database lacks; choose what is to run: forgeyard env deploy %s VERSION",
		host, cmp.Or(p.Reports[host].Version, "nothing"), p.Name)
}

// chosen reports whether a user explicitly chose the version of rollout r, which is not so for automatic
// rollouts and restarts. It also returns false for an old request that a database restore has brought back.
func (p *rolloutPlanner) chosen(r *record.Rollout) bool {
	automatic := r.RequestedBy == record.ByFollow || r.RequestedBy == record.ByWatch
	return !automatic && r.Action != model.Restart && !r.RequestedAt.Before(p.term.Unbroken)
}

// downgrades reports whether r would unintentionally replace a newer revision on the host. That can
// happen when a database restore brings back an old rollout request. The host reports in that database
// are outdated too, so downgrades relies on the fresh report that the host sends in the Stage phase.
func (p *rolloutPlanner) downgrades(r *record.Rollout, host string) bool {
	report, fresh := p.report(r, host)
	runsNewer := p.Holds(report) && report.Decision != p.LiveID && report.Revision != r.Revision.ID
	hasJustAnswered := fresh && r.Progress.Phase == model.Stage
	return hasJustAnswered && runsNewer && !p.chosen(r)
}

// next finishes the rollout's current phase, and moves on to what follows it.
func (p *rolloutPlanner) next(r *record.Rollout) {
	progress := &r.Progress
	// The lease for the service's `before` command is no longer needed. If the command ran, its host has already reported success.
	progress.BeforeUntil = time.Time{}
	switch next, found := nextPhase(r); {
	case progress.Phase == model.Stage && r.Revision.Unresolved():
		p.adoptResolved(r)
	case progress.Phase == model.Commit:
		p.decide(r)
	case !found:
		p.revert(r, failure{reason: fmt.Sprintf("this build does not know the phase %q", progress.Phase), blameless: true})
	default:
		progress.OldHomeStep = cmp.Or(next.oldHome, progress.OldHomeStep)
		if next.begin != nil {
			next.begin(p.Planner, r)
		}
		p.enter(r, next.name)
	}
}

// passedAhead reports whether the current phase needs no waiting, because the host has already completed
// it. That is possible only in a rollout to a single host, which may work ahead of the coordinator.
func (p *rolloutPlanner) passedAhead(r *record.Rollout) bool {
	phase := r.Progress.Phase
	return goesAhead(r) && (phase == model.Prepare || phase == model.Verify) && p.Reports[r.Progress.Hosts[0]].Step.Reaches(stepOf(r, 0))
}

// decide makes the rollout live. It gives the rollout a sequence number above all those that the hosts have reported, so that every
// host switches to it. That matters after a database restore, when a host may be running a rollout that the database no longer knows.
func (p *rolloutPlanner) decide(r *record.Rollout) {
	if p.Live != nil {
		r.Number = p.Live.Number
	}
	for host, report := range p.Reports {
		if p.Selects(host) || p.hosts[host].Carries(r.Selector) {
			r.Number = max(r.Number, report.Number)
		}
	}
	r.Number++
	outcome := "committed"
	if r.Wins() {
		outcome = "ordered"
	}
	p.finish(r, model.Live, func(string) (string, string) { return outcome, "" })
	p.variables = p.variableUpdate(r)
	p.Live, p.LiveID = r, r.ID
	if r.Restore != nil {
		p.Home = p.Home.Assign(r.Restore.To, p.Fleet(p.term.Generation))
		p.Home.Rollout, p.Home.Restored = r.ID, true
		p.Home.Replaced = p.replacementBy(r)
	}
	if r.Action != model.Stop {
		p.Served = r
	}
}

// awaitRevert ends the rollout once every host has confirmed the revert, or once no further confirmation can be expected.
func (p *rolloutPlanner) awaitRevert(r *record.Rollout) {
	if p.awaitBefore(r) {
		return
	}
	var unconfirmed []string
	expected := false
	for _, h := range r.Progress.Hosts {
		report, answered := p.Reports[h], p.answered(h)
		if held := p.Holds(report) && report.Serving == r.Instance; !answered || report.Rollout == r.ID && report.Step != model.NoStep || held {
			unconfirmed, expected = append(unconfirmed, h), expected || !p.lost(h) && !(answered && held)
		}
	}
	if old := r.Progress.OldHome; (oldHome{p.Planner, r}).down() {
		unconfirmed, expected = append(unconfirmed, old), expected || !p.lost(old)
	}
	if expected && p.age(later(r.Progress.Since, p.term.Since)) <= timeout(r) {
		return
	}
	state := model.Reverted
	if unconfirmed != nil {
		state = model.Failed
		r.Progress.Reason += "; no confirmation that the prior revision serves from " + record.Names(unconfirmed)
	}
	if r.AbortedBy == "" {
		r.Progress.Reason += p.snapshot.UsedOutages(r)
	}
	p.finish(r, state, func(host string) (outcome, detail string) {
		report := p.Reports[host]
		if report.Rollout == r.ID {
			detail = report.Failure
		}
		if slices.Contains(unconfirmed, host) {
			return "unconfirmed", cmp.Or(report.Problem, detail)
		}
		return "reverted", detail
	})
}

func (p *rolloutPlanner) finish(r *record.Rollout, state model.State, outcomeOf func(host string) (outcome, detail string)) {
	r.State = state
	if p.Running == r {
		p.Running = nil
	}
	p.store(r)
	p.receipt = &model.Receipt{
		Rollout: r.ID, Environment: p.Name, Action: r.Action, Outcome: state, Version: r.Revision.Version,
		Revision: r.Revision.ID, Hosts: []model.HostOutcome{},
		Reason: r.Progress.Reason, Log: r.Progress.Log, RequestedBy: r.RequestedBy,
		StartedAt: r.Progress.Phases[0].At, FinishedAt: p.now(), Epoch: p.term.Epoch, Backups: r.Progress.BackupsTaken(),
	}
	p.receipt.Image, p.receipt.Snapshot = r.Revision.PinnedImage(), r.Progress.Snapshot
	if prior := r.Progress.Replaces; prior != nil {
		p.receipt.PriorVersion, p.receipt.PriorRevision = prior.Version, prior.Revision
	} else if p.Live != nil { // A rollout that 0.3.0 has stored does not name the revision that it replaces.
		p.receipt.PriorVersion, p.receipt.PriorRevision = p.Live.Revision.Version, p.Live.Revision.ID
	}
	for _, h := range r.Progress.Hosts {
		if report := p.Reports[h]; report.Rollout == r.ID {
			p.receipt.Warning = cmp.Or(p.receipt.Warning, report.CandidateWarning)
		}
		outcome, detail := outcomeOf(h)
		p.receipt.Hosts = append(p.receipt.Hosts, model.HostOutcome{Name: h, Outcome: outcome, Detail: detail})
	}
	if old := r.Progress.OldHome; old != "" {
		outcome, detail := outcomeOf(old)
		if state == model.Live {
			outcome, detail = "ordered", "the old home stops, and keeps its volumes"
		}
		p.receipt.Hosts = append(p.receipt.Hosts, model.HostOutcome{Name: old, Outcome: outcome, Detail: detail})
	}
	for _, h := range r.Progress.Absent {
		p.receipt.Hosts = append(p.receipt.Hosts, model.HostOutcome{Name: h, Outcome: "absent"})
	}
}
