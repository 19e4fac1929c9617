// The rollout's state machine: a pure function from one environment's rows to what is to be stored next.
//
//	waiting ─claim─▶ stage ─▶ prepare ─▶ [before] ─▶ canary ─▶ [soak] ─▶ apply (by batches) ─▶ verify ─▶ commit ─▶ live
//	                   └──────────── a failure, a deadline, a lost host or an abort ─▶ revert ─▶ reverted | failed
//
// A rollout goes live only when every one of its hosts reports, under this epoch, that it has committed. One that has
// begun to revert never goes forward again.

package lane

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/migrations/mutant"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	// reconnectTime is how long a host may be absent before it refuses a rollout. It may be moving to another daemon.
	reconnectTime = 5 * time.Second
	stageTimeout  = 15 * time.Minute
	stepTimeout   = time.Minute // beyond what the service's own settings allow
)

// byFollow and byWatch request the rollouts that no person has asked for.
const (
	byFollow = "follow"
	byWatch  = "watch"
)

// planner advances one environment, in place.
type planner struct {
	*record.Environment
	snapshot          record.Snapshot
	hosts             map[string]model.Host
	generation, epoch uint64
	epochSince        time.Time // when this coordinator first read the database
	gated             bool      // maintenance forbids a new rollout

	changed []record.Rollout // to be stored, in order
	receipt *model.Receipt
}

func (p *planner) now() time.Time { return p.snapshot.Now }

func (p *planner) store(r *record.Rollout) { p.changed = append(p.changed, *r) }

// advance takes at most one step, so each phase is stored, with its orders, before the next is considered.
func (p *planner) advance() {
	for i := range p.Waiting {
		switch r := &p.Waiting[i]; {
		case r.AbortedBy != "":
			p.drop(r, model.Aborted, "aborted by "+r.AbortedBy)
		case slices.ContainsFunc(p.Waiting[i+1:], func(newer record.Rollout) bool { return newer.AbortedBy == "" }):
			p.drop(r, model.Superseded, "a newer request came")
		case p.Deleted:
			p.drop(r, model.Refused, "the environment was deleted")
		case p.Running == nil:
			p.claim(r)
			return
		}
	}
	switch r := p.Running; {
	case r == nil:
	case r.Progress.Phase == model.Revert:
		p.awaitRevert(r)
	default:
		p.forward(r)
	}
}

func (p *planner) drop(r *record.Rollout, state model.State, reason string) {
	r.State, r.Progress.Reason = state, reason
	p.store(r)
}

// claim fixes a rollout's hosts and the prior revision.
func (p *planner) claim(r *record.Rollout) {
	present, absent := p.snapshot.Select(r.Selector)
	obstacle := ""
	if r.Action == model.Deploy || r.Action == model.Restart {
		obstacle = record.Obstacle(r.Selector, present, absent, r.Policy.Absent)
	}
	patient := absent != nil && p.now().Sub(later(r.RequestedAt, p.epochSince)) < reconnectTime
	switch {
	case p.gated:
		obstacle = "the cluster is in maintenance"
	case r.Action == model.Restart && (p.Live == nil || p.Live.Revision.ID != r.Revision.ID), r.RequestedBy == byWatch && p.Live != nil && !p.Live.Undone,
		r.RequestedBy == byFollow && p.Live != nil && p.Live.Action == model.Stop:
		p.drop(r, model.Refused, "another rollout has gone live since the request")
		return
	case obstacle != "" && !patient && r.RequestedBy != byFollow: // nobody would ask again for a promotion
		p.drop(r, model.Refused, obstacle)
		return
	}
	if obstacle != "" {
		if r.Progress.Reason != obstacle {
			p.drop(r, model.Waiting, obstacle)
		}
		return
	}
	reason := ""
	if r.RequestedBy == byWatch {
		reason, r.Progress.Log = p.rejection()
	}
	r.State, p.Running = model.Running, r
	r.Progress = record.Progress{Generation: p.generation, Epoch: p.epoch, Prior: p.LiveID, Hosts: present, Absent: absent, Reason: reason, Log: r.Progress.Log}
	p.enter(r, model.Stage)
	if r.Action == model.Stop {
		p.decide(r)
	}
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// rejection says why a host has switched back from what is live; "" if none has.
func (p *planner) rejection() (reason string, log []string) {
	for _, h := range p.snapshot.Hosts {
		if r := p.Reports[h.Name]; r.Rejected != "" && p.Live != nil && r.Decision == p.Live.ID {
			return fmt.Sprintf("%s switched back from %s: %s", h.Name, p.Live.Revision.Version, r.Rejected), r.Log
		}
	}
	return "", nil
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

// lost reports whether a host has been absent for as long as its token lasts, while this coordinator was there to see it.
func (p *planner) lost(host string) bool {
	h, known := p.hosts[host]
	return !known || !h.Present && h.LastSeen != nil && p.now().Sub(later(*h.LastSeen, p.epochSince)) > record.TokenTTL
}

func (p *planner) forward(r *record.Rollout) {
	if r.Action == model.Rollback && slices.ContainsFunc(r.Progress.Hosts, p.lost) { // absent hosts never block a rollback
		for _, h := range r.Progress.Hosts {
			if p.lost(h) {
				r.Progress.Absent = append(r.Progress.Absent, h)
			}
		}
		r.Progress.Hosts = slices.DeleteFunc(slices.Clone(r.Progress.Hosts), p.lost)
		p.store(r)
	}
	var behind []string
	for i, h := range r.Progress.Hosts {
		if report, fresh := p.report(r, h); !fresh || !report.Step.Reaches(p.stepOf(r, i)) {
			behind = append(behind, h)
		}
	}
	if mutant.Planted(mutant.LiveBeforeEveryCommit) && r.Progress.Phase == model.Commit && len(behind) < len(r.Progress.Hosts) {
		behind = nil
	}
	reason, log := p.failure(r)
	waited, limit := p.now().Sub(r.Progress.Since), timeout(r)
	switch {
	case reason != "":
	case r.Progress.Epoch != p.epoch: // the time without a coordinator counts against nobody
		p.enter(r, r.Progress.Phase)
		return
	case behind != nil && waited > limit:
		reason = fmt.Sprintf("%s did not finish the phase %s within %s", record.Names(behind), r.Progress.Phase, limit)
	case behind != nil, r.Progress.Phase == model.Soak && waited < time.Duration(r.Policy.Soak):
		return
	default:
		p.next(r)
		return
	}
	r.Progress.Reason, r.Progress.Log = reason, log
	p.enter(r, model.Revert)
}

// failure says why the rollout must revert; "" if nothing has gone wrong.
func (p *planner) failure(r *record.Rollout) (reason string, log []string) {
	switch {
	case r.AbortedBy != "":
		return "aborted by " + r.AbortedBy, nil
	case r.Progress.Generation != p.generation:
		return "the database was recovered while it ran, so its rows may be behind the hosts", nil
	}
	for _, h := range r.Progress.Hosts {
		switch report := p.Reports[h]; {
		case report.Rollout == r.ID && report.Failure != "":
			return h + ": " + report.Failure, report.Log
		case report.Rollout == r.ID && report.Step.Reaches(model.Verified) && report.Files != r.FilesDigest:
			return h + ": its files differ from the release's", nil
		case p.downgrades(r, h):
			return fmt.Sprintf("%s runs %s, which the database lacks; choose what is to run: forgeyard env deploy %s VERSION", h, cmp.Or(report.Version, "nothing"), p.Name), nil
		case p.lost(h):
			return fmt.Sprintf("%s has been absent for %s", h, record.TokenTTL), nil
		}
	}
	return "", nil
}

// downgrades reports whether the rollout would end a host's hold although nobody has chosen that. A restored database
// brings back old requests, and its old reports hide a hold until the hosts have answered, as they do in the first phase.
func (p *planner) downgrades(r *record.Rollout, host string) bool {
	report, fresh := p.report(r, host)
	chosen := r.RequestedBy != byFollow && r.RequestedBy != byWatch && r.Action != model.Restart && !r.RequestedAt.Before(p.epochSince)
	return r.Progress.Phase == model.Stage && fresh && !chosen && p.Holds(report) && report.Decision != p.LiveID && report.Revision != r.Revision.ID
}

// runsBefore reports whether the rollout runs the service's `before`. It is for a revision that is new here.
func runsBefore(r *record.Rollout) bool {
	return r.Action == model.Deploy && r.Instance == r.ID && len(r.Revision.Service.Before) > 0
}

func (p *planner) next(r *record.Rollout) {
	hosts, progress := len(r.Progress.Hosts), &r.Progress
	switch phase := progress.Phase; {
	case phase == model.Stage:
		p.enter(r, model.Prepare)
	case phase == model.Prepare && runsBefore(r):
		p.enter(r, model.Before)
	case (phase == model.Prepare || phase == model.Before) && r.Action != model.Rollback:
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
	case phase == model.Stage:
		return model.Staged
	case phase == model.Verify:
		return model.Verified
	case phase == model.Commit:
		return model.Committed
	case i < r.Progress.Applying:
		return model.Applied
	case phase == model.Before && i == 0:
		return model.Ready
	}
	return model.Prepared
}

// timeout bounds the current wait. A host has its own, shorter limits and reports their cause.
func timeout(r *record.Rollout) time.Duration {
	s := r.Revision.Service
	switch r.Progress.Phase {
	case model.Stage:
		return stageTimeout
	case model.Before:
		return time.Duration(s.Timeout) + stepTimeout
	case model.Soak:
		return time.Duration(r.Policy.Soak) + stepTimeout
	case model.Canary, model.Apply, model.Revert:
		limit := time.Duration(s.Health.Within+*cmp.Or(s.Health.Steady, new(model.Duration))+2*s.Drain) + stepTimeout
		if len(s.Activate) > 0 {
			limit += time.Duration(s.Timeout)
		}
		return limit
	}
	return stepTimeout
}

// decide makes the rollout live. Its number is above every one that a host has seen, which ends a hold.
func (p *planner) decide(r *record.Rollout) {
	if p.Live != nil {
		r.Number = p.Live.Number
	}
	for _, report := range p.Reports {
		r.Number = max(r.Number, report.Number)
	}
	r.Number++
	outcome := "committed"
	if r.Action == model.Stop {
		outcome = "ordered"
	}
	p.finish(r, model.Live, func(string) (string, string) { return outcome, "" })
	p.Live, p.LiveID = r, r.ID
}

// awaitRevert ends the rollout once every host has confirmed, or no more confirmations can be expected.
func (p *planner) awaitRevert(r *record.Rollout) {
	var unconfirmed []string
	expected := false
	for _, h := range r.Progress.Hosts {
		report, order := p.Reports[h], p.Orders[h]
		answered := order.Epoch == p.epoch && order.Generation == p.generation && report.Stamp.Compare(order.Stamp) >= 0
		if held := p.Holds(report) && report.Serving == r.Instance; !answered || report.Rollout == r.ID && report.Step != model.NoStep || held {
			unconfirmed, expected = append(unconfirmed, h), expected || !p.lost(h) && !(answered && held)
		}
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
	r.State, p.Running = state, nil
	p.store(r)
	p.receipt = &model.Receipt{
		Rollout: r.ID, Environment: p.Name, Action: r.Action, Outcome: state, Version: r.Revision.Version, Revision: r.Revision.ID, Hosts: []model.HostOutcome{},
		Reason: r.Progress.Reason, Log: r.Progress.Log, RequestedBy: r.RequestedBy, StartedAt: r.Progress.Phases[0].At, FinishedAt: p.now(), Epoch: p.epoch,
	}
	if p.Live != nil {
		p.receipt.PriorVersion, p.receipt.PriorRevision = p.Live.Revision.Version, p.Live.Revision.ID
	}
	for _, h := range r.Progress.Hosts {
		outcome, detail := outcomeOf(h)
		p.receipt.Hosts = append(p.receipt.Hosts, model.HostOutcome{Name: h, Outcome: outcome, Detail: detail})
	}
	for _, h := range r.Progress.Absent {
		p.receipt.Hosts = append(p.receipt.Hosts, model.HostOutcome{Name: h, Outcome: "absent"})
	}
}
