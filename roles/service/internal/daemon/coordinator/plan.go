// The rollout's state machine: a pure function from one environment's rows to what is to be stored next.
//
//	waiting ─claim─▶ stage ─▶ prepare ─▶ [before] ─▶ canary ─▶ [soak] ─▶ apply (by batches) ─▶ verify ─▶ commit ─▶ live
//	                   └──────────── a failure, a deadline, a lost host or an abort ─▶ revert ─▶ reverted | failed
//
// A rollout goes live only when every one of its hosts reports, under this epoch, that it has committed. One that has
// begun to revert never goes forward again. A rollback or a stop has no phases: it is decided at once (claim.go).
// A restore or a move has further phases (restore.go).

package coordinator

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	// reconnectTime is how long a host may be absent before a rollout is refused. The host may only be moving to another
	// daemon.
	reconnectTime = 5 * time.Second
	stageTimeout  = 15 * time.Minute
	stepTimeout   = time.Minute // beyond what the service's own settings allow
)

var imageDigest = regexp.MustCompile(`^sha(256|512):[0-9a-f]{64,128}$`)

// planner advances one environment, in place.
type planner struct {
	*record.Environment
	snapshot          record.Snapshot
	hosts             map[string]model.Host
	generation, epoch uint64
	epochSince        time.Time // when this coordinator first read the database
	gated             bool      // maintenance forbids a new rollout
	leases            bool      // every daemon knows the lease of `before`
	homes             bool      // every daemon knows homes

	changed     []record.Rollout // to be stored, in order
	receipt     *model.Receipt
	homeChanged bool
	awaitsHosts bool // the rollout's hosts get new orders, and their reports will wake the loop
	commands    commandChanges
}

func (p *planner) now() time.Time { return p.snapshot.Now }

func (p *planner) store(r *record.Rollout) { p.changed = append(p.changed, *r) }

// advance takes at most one step, so each phase is stored, with its orders, before the next is considered. The exception is
// a phase that the only host has already passed; see orderedStep.
func (p *planner) advance() {
	p.planHome()
	defer p.chooseFirstHome() // a first rollout and the choice of its host are stored together
	if p.begin() {
		return
	}
	switch r := p.Running; {
	case r == nil:
	case r.Progress.Phase == model.Revert:
		p.awaitRevert(r)
	case r.Wins() && r.AbortedBy == "" && r.Progress.Generation == p.generation: // a coordinator of an earlier build has begun it
		p.decide(r)
	default:
		p.forward(r)
	}
}

func (p *planner) drop(r *record.Rollout, state model.State, reason string) {
	r.State, r.Progress.Reason = state, reason
	p.store(r)
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

func (p *planner) enter(r *record.Rollout, phase model.Phase) {
	if r.Progress.Phase != phase {
		r.Progress.Phase, r.Progress.Phases = phase, append(r.Progress.Phases, model.PhaseStart{Phase: phase, At: p.now()})
	}
	r.Progress.Since, r.Progress.Epoch = p.now(), p.epoch
	p.store(r)
}

// report returns what a host has said about a rollout under this epoch. An older report may be outdated.
func (p *planner) report(r *record.Rollout, host string) (wire.Report, bool) {
	report := p.Reports[host]
	return report, report.Rollout == r.ID && report.Stamp.Generation == p.generation && report.Stamp.Epoch == p.epoch
}

// lost reports whether this coordinator has seen a host absent for the whole lifetime of its token.
func (p *planner) lost(host string) bool {
	h, known := p.hosts[host]
	return !known || !h.Present && h.LastSeen != nil && p.now().Sub(later(*h.LastSeen, p.epochSince)) > record.TokenTTL
}

func (p *planner) forward(r *record.Rollout) {
	var behind []string
	for i, h := range r.Progress.Hosts {
		if report, fresh := p.report(r, h); !fresh || !report.Step.Reaches(p.stepOf(r, i)) {
			behind = append(behind, h)
		} else if r.Progress.Phase == model.Prepare && runsBefore(r) && report.Before != "" { // a restored database knows of no lease
			behind = append(behind, h)
		}
	}
	if p.awaitsOldHome(r) {
		behind = append(behind, r.Progress.OldHome)
	}
	f := p.failure(r)
	waited, limit := p.now().Sub(r.Progress.Since), timeout(r)+restoreTime(r)
	switch {
	case f.reason != "":
	case r.Progress.Epoch != p.epoch: // time without a coordinator does not count towards a timeout
		p.enter(r, r.Progress.Phase)
		return
	case behind != nil && waited > limit:
		f = failure{reason: fmt.Sprintf("%s did not finish the phase %s within %s", record.Names(behind), r.Progress.Phase, limit), blameless: true}
	case behind != nil, r.Progress.Phase == model.Soak && waited < time.Duration(r.Policy.Soak):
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
	blameless bool // the cause lies with the fleet and not with the candidate
}

func (p *planner) revert(r *record.Rollout, f failure) {
	r.Progress.Reason, r.Progress.Log, r.Progress.Blameless = f.reason, f.log, f.blameless || r.Restore != nil
	p.enter(r, model.Revert)
}

// failure returns why the rollout must revert, or the zero value. A fault of the candidate takes precedence over a fault of
// the fleet.
func (p *planner) failure(r *record.Rollout) failure {
	switch {
	case r.AbortedBy != "":
		return failure{reason: "aborted by " + r.AbortedBy}
	case r.Progress.Generation != p.generation:
		return failure{reason: "the database was recovered while it ran, so its rows may be behind the hosts", blameless: true}
	}
	ofFleet := p.oldHomeFailure(r)
	for _, h := range r.Progress.Hosts {
		switch report := p.Reports[h]; {
		case report.Rollout == r.ID && report.BlamesCandidate():
			return failure{reason: h + ": " + report.Failure, log: report.Log}
		case report.Rollout == r.ID && report.Step.Reaches(model.Verified) && report.Files != r.FilesDigest:
			return failure{reason: h + ": its files differ from the release's"}
		case report.Rollout == r.ID && report.Step.Reaches(model.Staged) && r.Revision.Unresolved() && !imageDigest.MatchString(report.Image):
			return failure{reason: h + ": it names no digest of the image"}
		case ofFleet != "":
		case report.Rollout == r.ID && report.Failure != "":
			ofFleet = h + ": " + report.Failure
		case p.downgrades(r, h):
			ofFleet = p.describeHold(h)
		case p.lost(h):
			ofFleet = fmt.Sprintf("%s has been absent for %s", h, record.TokenTTL)
		}
	}
	return failure{reason: ofFleet, blameless: true}
}

func (p *planner) describeHold(host string) string {
	return fmt.Sprintf("%s runs %s, which the database lacks; choose what is to run: forgeyard env deploy %s VERSION",
		host, cmp.Or(p.Reports[host].Version, "nothing"), p.Name)
}

// chosen reports whether a person has requested this version, and the request did not come back with a restored database.
func (p *planner) chosen(r *record.Rollout) bool {
	return r.RequestedBy != record.ByFollow && r.RequestedBy != record.ByWatch && r.Action != model.Restart && !r.RequestedAt.Before(p.epochSince)
}

// downgrades reports whether the rollout would replace a newer revision on a host although nobody has asked for that. A
// restored database has old requests, and also old reports, which hide the newer revision until the hosts answer in the first
// phase.
func (p *planner) downgrades(r *record.Rollout, host string) bool {
	report, fresh := p.report(r, host)
	return r.Progress.Phase == model.Stage && fresh && !p.chosen(r) && p.Holds(report) && report.Decision != p.LiveID && report.Revision != r.Revision.ID
}

func (p *planner) next(r *record.Rollout) {
	hosts, progress := len(r.Progress.Hosts), &r.Progress
	progress.BeforeUntil = time.Time{} // if it ran, its host has reported its success
	switch phase := progress.Phase; {
	case phase == model.Stage && r.Revision.Unresolved():
		progress.ImageDigest = p.Reports[progress.Hosts[0]].Image
		r.Revision.ImageDigest = progress.ImageDigest
		p.enter(r, model.Stage)
	case phase == model.Stage:
		p.enter(r, model.Prepare)
	case nextRestorePhase(r) != "":
		p.enterRestorePhase(r, nextRestorePhase(r))
	case phase == model.Prepare && runsBefore(r):
		progress.BeforeUntil = p.now().Add(lease(r))
		p.enter(r, model.Before)
	case phase == model.Prepare || phase == model.Before:
		progress.Applying = min(hosts, max(1, r.Policy.Canary))
		p.enter(r, model.Canary)
	case phase == model.Canary && r.Policy.Soak > 0:
		p.enter(r, model.Soak)
	case phase == model.Verify:
		p.enter(r, model.Commit)
	case phase == model.Commit:
		p.decide(r)
	case progress.Applying < hosts:
		progress.Applying = min(hosts, progress.Applying+r.Policy.BatchSize(hosts))
		p.enter(r, model.Apply)
	default:
		p.enter(r, model.Verify)
	}
}

// stepOf is the step that the rollout's i-th host is to reach in the current phase.
func (p *planner) stepOf(r *record.Rollout, i int) model.Step {
	switch phase := r.Progress.Phase; {
	case phase == model.Stage && i > 0 && r.Revision.Unresolved(): // a tag may move, so the others pull the first host's digest
		return model.NoStep
	case phase == model.Stage:
		return model.Staged
	case phase == model.Verify:
		return model.Verified
	case phase == model.Commit:
		return model.Committed
	case i < r.Progress.Applying:
		return model.Applied
	case phase == model.Before && i == 0, phase == model.Fetch:
		return model.Ready
	}
	return model.Prepared
}

// orderedStep is stepOf, or one step more where a rollout's only host would wait for no other. That saves two round trips.
// Both of these steps only check: the host starts the candidate, and commits to it, only after that phase is stored.
func (p *planner) orderedStep(r *record.Rollout, i int) model.Step {
	switch phase := r.Progress.Phase; {
	case !goesAhead(r):
	case phase == model.Stage && !r.Revision.Unresolved():
		return model.Prepared
	case phase == model.Canary && r.Policy.Soak == 0:
		return model.Verified
	}
	return p.stepOf(r, i)
}

func goesAhead(r *record.Rollout) bool { return len(r.Progress.Hosts) == 1 && r.Restore == nil }

// passedAhead reports whether the only host has already taken the step of the phase that has just begun.
func (p *planner) passedAhead(r *record.Rollout) bool {
	phase := r.Progress.Phase
	return goesAhead(r) && (phase == model.Prepare || phase == model.Verify) && p.Reports[r.Progress.Hosts[0]].Step.Reaches(p.stepOf(r, 0))
}

// timeout limits the current phase. Each host has shorter timeouts of its own, and reports why they expired.
func timeout(r *record.Rollout) time.Duration {
	s := r.Revision.Service
	switch r.Progress.Phase {
	case model.Stage:
		return stageTimeout
	case model.Before:
		return time.Duration(s.Timeout+s.Drain) + stepTimeout
	case model.Soak:
		return time.Duration(r.Policy.Soak) + stepTimeout
	case model.Canary, model.Apply, model.Revert:
		limit := time.Duration(s.Health.Within+*cmp.Or(s.Health.Steady, new(model.Duration))+2*s.Drain) + stepTimeout
		if r.Progress.Phase != model.Revert {
			limit += time.Duration(s.FirstStartWithin() - s.Health.Within)
		}
		var slowest model.Duration // of the workers, which start after web
		for _, p := range s.Processes {
			slowest = max(slowest, p.Health.Within+*cmp.Or(p.Health.Steady, new(model.Duration)))
		}
		limit += time.Duration(slowest)
		if len(s.Activate) > 0 {
			limit += time.Duration(s.Timeout)
		}
		return limit
	}
	return stepTimeout
}

// decide makes the rollout live. The decision's number is higher than any that the hosts have seen, so a host that holds a
// lost revision adopts it too.
func (p *planner) decide(r *record.Rollout) {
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
	p.Live, p.LiveID = r, r.ID
	if r.Action != model.Stop {
		p.Served = r
	}
	if r.Restore != nil {
		p.setHome(r.Restore.To)
		p.Home.Rollout = r.ID
	}
}

// answered reports whether a host's report takes this coordinator's last order into account.
func (p *planner) answered(host string) bool {
	order := p.Orders[host]
	return order.Epoch == p.epoch && order.Generation == p.generation && p.Reports[host].Stamp.Compare(order.Stamp) >= 0
}

// awaitRevert ends the rollout once every host has confirmed the revert, or once no further confirmation can be expected.
func (p *planner) awaitRevert(r *record.Rollout) {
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
	if old := r.Progress.OldHome; p.oldHomeIsDown(r) {
		unconfirmed, expected = append(unconfirmed, old), expected || !p.lost(old)
	}
	if expected && p.now().Sub(later(r.Progress.Since, p.epochSince)) <= timeout(r) {
		return
	}
	state := model.Reverted
	if unconfirmed != nil {
		state = model.Failed
		r.Progress.Reason += "; no confirmation that the prior revision serves from " + record.Names(unconfirmed)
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

func (p *planner) finish(r *record.Rollout, state model.State, outcomeOf func(host string) (outcome, detail string)) {
	r.State = state
	if p.Running == r {
		p.Running = nil
	}
	p.store(r)
	p.receipt = &model.Receipt{
		Rollout: r.ID, Environment: p.Name, Action: r.Action, Outcome: state, Version: r.Revision.Version,
		Revision: r.Revision.ID, Hosts: []model.HostOutcome{},
		Reason: r.Progress.Reason, Log: r.Progress.Log, RequestedBy: r.RequestedBy, StartedAt: r.Progress.Phases[0].At, FinishedAt: p.now(), Epoch: p.epoch,
	}
	p.receipt.Image, p.receipt.Snapshot = r.Revision.PinnedImage(), r.Progress.Snapshot
	if prior := r.Progress.Replaces; prior != nil {
		p.receipt.PriorVersion, p.receipt.PriorRevision = prior.Version, prior.Revision
	} else if p.Live != nil { // a coordinator of an earlier build has claimed it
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
