// This file chooses which queued rollout starts next. Rollbacks and stops take priority. They are
// marked live in the database immediately, and each host then applies them independently.

package plan

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// admission decides which waiting rollout request begins next.
type admission struct{ *rolloutPlanner }

// begin starts or refuses waiting rollout requests, and reports whether it has changed one.
func (p admission) begin() bool {
	if p.isSwitching() {
		return false
	}
	var open []*record.Rollout
	for i := range p.Waiting {
		switch r := &p.Waiting[i]; {
		case r.AbortedBy != "":
			p.drop(r, model.Aborted, r.AbortReason())
		case p.Deleted:
			p.drop(r, model.Refused, "the environment was deleted")
		default:
			open = append(open, r)
		}
	}
	for i, r := range open {
		switch newer := open[i+1:]; {
		case r.Wins() && !slices.ContainsFunc(newer, (*record.Rollout).Wins):
			if p.admit(r) {
				p.overrule(r)
				return true
			}
		case r.Restore != nil && !slices.ContainsFunc(newer, (*record.Rollout).Wins): // A newer rollout waits for the restore instead of superseding it.
			return p.start(r)
		case len(newer) > 0:
			p.drop(r, model.Superseded, "a newer request came")
		default:
			return p.start(r)
		}
	}
	return false
}

// start begins a rollout other than a rollback or a stop, if nothing prevents it.
func (p admission) start(r *record.Rollout) bool {
	if p.Running != nil {
		return false
	}
	before := p.Home
	if host, _ := p.snapshot.FirstHome(p.Environment, r.Revision.Service, r.Selector); host != "" && r.Restore == nil {
		p.Home = p.Home.AssignFirst(host, p.Fleet(p.term.Generation))
	}
	if !p.admit(r) {
		p.Home = before // A request that has started nothing must not bind the environment to a host.
		return false
	}
	p.claim(r)
	p.enter(r, model.Stage)
	p.Running = r
	return true
}

// obstacle returns the reason why a rollout cannot begin, or "" if it can. The result "absent" is true
// if a disconnected host may be the cause. Rollbacks and stops are not subject to this check.
func (p admission) obstacle(r *record.Rollout) (obstacle string, absent bool) {
	if awaited := p.snapshot.Awaited.Obstacle(p.Name); awaited != "" {
		return awaited, false
	}
	if p.IsClosedByOther() && !r.IsCheck() && r.Action != model.Restore {
		return "an undo or a restore is replacing its data", false
	}
	_, unknownAddress := p.addresses(r)
	if t := r.Restore; t != nil {
		obstacle = cmp.Or(p.snapshot.RestoreObstacle(p.Environment, *t, r.Selector, r.Needs()), unknownAddress)
		return obstacle, !p.hosts[t.To].Present || p.HasHome() && !p.hosts[p.Home.Host].Present
	}
	present, away := p.snapshot.PlaceRollout(p.Environment, r.Selector)
	_, needsChoice := p.snapshot.FirstHome(p.Environment, r.Revision.Service, r.Selector)
	return cmp.Or(
		p.Doubt(p.term.Generation), needsChoice, p.snapshot.HomeObstacle(p.Environment, r.Selector),
		record.Obstacle(r.Selector, present, p.snapshot.MarkStopping(away), r.Policy.Absent),
		p.snapshot.Incapable(present, r.Needs()), p.snapshot.Unplaced(present, r.Revision.Service), unknownAddress,
		p.snapshot.Unreachable(r.Revision.Uses, present),
		p.snapshot.RouteObstacle(p.Environment, r.Revision, r.Selector),
	), len(away) > 0
}

// admit reports whether a requested rollout may begin now. Otherwise it refuses the request, or records what the request is waiting for.
func (p admission) admit(r *record.Rollout) bool {
	obstacle, absent := "", false
	if !r.Wins() {
		obstacle, absent = p.obstacle(r)
	}
	patient := absent && p.age(later(r.RequestedAt, p.term.Since)) < reconnectTime
	if obstacle != "" && absent && p.snapshot.AnyUnknown() {
		obstacle, patient = record.WhyUnknown, true
	}
	switch {
	case p.term.Gated:
		obstacle = "the cluster is in maintenance"
	case r.Action != model.Stop && p.RefuseOldServer(r.Revision) != nil:
		p.drop(r, model.Refused, p.Name+" has become an external database, so its old server does not run again")
		return false
	case p.exposedSecret(r) != nil:
		p.drop(r, model.Refused, fmt.Sprintf("version %s: %v", r.Revision.Version, p.exposedSecret(r)))
		return false
	case p.hasStaleVariables(r): // Dropping the rollout is safe. If the environment follows a channel, a new rollout is requested automatically.
		p.drop(r, model.Superseded, "the variables have changed since the request; repeat it")
		return false
	case p.outdated(r):
		p.drop(r, model.Refused, "another rollout has gone live since the request")
		return false
	case r.Wins() && !p.chosen(r) && p.Holder() != "":
		p.drop(r, model.Refused, p.describeHold(p.Holder()))
		return false
	case obstacle == "" && p.Home.Pending && !r.Wins():
		obstacle = "it waits for the old home to stop: " + record.Names(p.Home.Former)
	case obstacle != "" && !patient && r.RequestedBy != record.ByFollow:
		// Refuse the blocked rollout. A rollout triggered by `follow` is exempt and keeps waiting, because nobody would request it again.
		p.drop(r, model.Refused, obstacle)
		return false
	}
	if obstacle != "" && r.Progress.Reason != obstacle {
		p.drop(r, model.Waiting, obstacle)
	}
	return obstacle == ""
}

// exposedSecret returns an error if the revision would pass one of the backup's secrets to the service.
// That can happen if the revision is older than the backup's settings.
func (p admission) exposedSecret(r *record.Rollout) error {
	if p.Settings.Backup == nil {
		return nil
	}
	return r.Revision.Service.CheckSecretsApart(p.Settings)
}

// outdated reports whether the environment has changed so much since the rollout was requested that running it would have an unintended effect.
func (p admission) outdated(r *record.Rollout) bool {
	switch t := r.Restore; {
	case t != nil:
		onlyReaddressed := p.Live != nil && p.Live.RequestedBy == record.ByAddress && p.Live.Progress.Prior == t.Live
		sameLive := t.Live == p.LiveID || onlyReaddressed
		return !sameLive || t.Home != p.Home.Number || t.Generation != p.term.Generation
	case r.IsCheck():
		return false
	case r.VariableChange != nil:
		return r.VariableChange.Base != p.LiveID
	case r.Action == model.Restart:
		return p.Live == nil || p.Live.Revision.ID != r.Revision.ID
	case r.RequestedBy == record.ByWatch:
		return r.Undoes != p.LiveID
	}
	return r.RequestedBy == record.ByFollow && p.Stopped()
}

// claim begins a rollout, and records its hosts and the prior revision.
func (p admission) claim(r *record.Rollout) {
	present, absent := p.snapshot.PlaceRollout(p.Environment, r.Selector)
	if r.Wins() { // Include hosts that are shutting down. They still serve requests, so a rollback or a stop must reach them too.
		present, absent = p.snapshot.Place(p.Environment, r.Selector)
	}
	r.State = model.Running
	r.Progress = record.Progress{
		Generation: p.term.Generation, Epoch: p.term.Epoch, Prior: p.LiveID, Hosts: present, Absent: absent, Replaces: &record.Replaced{},
	}
	if p.Live != nil {
		r.Progress.Replaces = &record.Replaced{Version: p.Live.Revision.Version, Revision: p.Live.Revision.ID}
	}
	// A missing address of a used environment is ignored here, because only a rollback is allowed to start without one.
	r.Progress.Addresses, _ = p.addresses(r)
	r.Progress.OtherPorts, _ = p.snapshot.OtherPorts(p.Name, r.Revision.Uses)
	r.Progress.Backups = p.chooseBackups(r)
	if r.RestoresExternal() {
		r.Progress.Hosts, r.Progress.Absent = nil, nil
	} else if t := r.Restore; t != nil {
		r.Progress.Hosts, r.Progress.Absent = []string{t.To}, nil
		if old := p.hosts[p.Home.Host]; p.Waits(t.To) && p.Member(old) {
			r.Progress.OldHome = old.Name
		}
	}
	p.adoptKnownDigest(r)
	r.Progress.Visitor = p.visitor(r)
	if r.RequestedBy == record.ByWatch {
		r.Progress.Reason, r.Progress.Log = p.rejection()
		r.Progress.Reason += p.snapshot.UsedOutages(p.Live)
	}
}

// overrule makes r, a rollback or a stop, the environment's live rollout immediately. Any rollout in
// progress must then revert its hosts to the state of r before it finishes.
func (p admission) overrule(r *record.Rollout) {
	p.claim(r)
	if running := p.Running; running == nil {
		p.enter(r, model.Stage)
	} else {
		// Record that rollout r has entered the Stage phase, but do not mark it as running. The database
		// allows only one running rollout per environment, and the previous one has not finished.
		r.Progress.Phases = []model.PhaseStart{{Phase: model.Stage, At: p.now()}}
		if running.Progress.Phase != model.Revert {
			f := p.failure(running)
			if f.blameless {
				f.reason = fmt.Sprintf("aborted by the %s of %s", r.Action, r.RequestedBy)
			}
			p.revert(running, f)
		}
	}
	p.decide(r)
}

// WantsRollback reports whether an automatic rollback must be requested now, because the live revision failed during its post-deployment watch period.
func (p *Planner) WantsRollback() bool {
	if reason, _ := p.rejection(); reason == "" || p.term.Gated || p.Deleted {
		return false
	}
	reversible := !p.Live.Undone && !p.Live.Irreversible && p.Live.Progress.Prior != ""
	return reversible && !slices.ContainsFunc(p.Waiting, record.Rollout.Wins)
}

// rejection returns the reason why a host has switched back from the live revision during the post-deployment watch period, or "" if no host has.
func (p *Planner) rejection() (reason string, log []string) {
	for _, h := range p.snapshot.Hosts {
		if r := p.Reports[h.Name]; r.Rejected != "" && p.Live != nil && r.Decision == p.Live.ID && p.Member(h) && !p.isLeftOut(h.Name) {
			return fmt.Sprintf("%s switched back from %s: %s", h.Name, p.Live.Revision.Version, r.Rejected), r.Log
		}
	}
	return "", nil
}
