// Choosing the waiting request that begins next. A rollback or a stop has priority: it is decided at once, and each host
// converges by itself.

package coordinator

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// begin starts or refuses waiting requests, and reports whether it has changed one.
func (p *planner) begin() bool {
	var open []*record.Rollout
	for i := range p.Waiting {
		switch r := &p.Waiting[i]; {
		case r.AbortedBy != "":
			p.drop(r, model.Aborted, "aborted by "+r.AbortedBy)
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
		case r.Restore != nil && !slices.ContainsFunc(newer, (*record.Rollout).Wins): // a newer deployment waits for it
			return p.start(r)
		case len(newer) > 0:
			p.drop(r, model.Superseded, "a newer request came")
		default:
			return p.start(r)
		}
	}
	return false
}

// start begins a request that is not decided at once, if it may begin now.
func (p *planner) start(r *record.Rollout) bool {
	if p.Running != nil || !p.admit(r) {
		return false
	}
	p.claim(r)
	p.enter(r, model.Stage)
	p.Running = r
	return true
}

// obstacle says why a request that is not decided at once cannot begin; "" if it can. absent says that a host may be the reason.
func (p *planner) obstacle(r *record.Rollout) (obstacle string, absent bool) {
	_, unknownAddress := p.snapshot.Addresses(r.Revision.Uses)
	if t := r.Restore; t != nil {
		obstacle = cmp.Or(p.snapshot.RestoreObstacle(p.Environment, *t, r.Selector, r.Needs()), unknownAddress)
		return obstacle, !p.hosts[t.To].Present || p.HasHome() && !p.hosts[p.Home.Host].Present
	}
	present, away := p.snapshot.Place(p.Environment, r.Selector)
	return cmp.Or(
		p.Doubt(p.generation), p.snapshot.HomeObstacle(p.Environment, r.Selector), record.Obstacle(r.Selector, present, away, r.Policy.Absent),
		p.snapshot.Incapable(present, r.Needs()), p.snapshot.Unplaced(present, r.Revision.Service), unknownAddress,
	), len(away) > 0
}

// admit reports whether a request may begin now. Otherwise it refuses the request, or records what the request is waiting for.
func (p *planner) admit(r *record.Rollout) bool {
	obstacle, absent := "", false
	if !r.Wins() {
		obstacle, absent = p.obstacle(r)
	}
	patient := absent && p.now().Sub(later(r.RequestedAt, p.epochSince)) < reconnectTime
	switch {
	case p.gated:
		obstacle = "the cluster is in maintenance"
	case r.Action == model.Restart && (p.Live == nil || p.Live.Revision.ID != r.Revision.ID), r.RequestedBy == record.ByWatch && r.Undoes != p.LiveID,
		r.RequestedBy == record.ByFollow && p.Stopped(), p.outdated(r.Restore):
		p.drop(r, model.Refused, "another rollout has gone live since the request")
		return false
	case r.Wins() && !p.chosen(r) && p.Holder() != "":
		p.drop(r, model.Refused, p.describeHold(p.Holder()))
		return false
	case obstacle == "" && p.Home.Pending && !r.Wins():
		obstacle = "it waits for the old home to stop: " + record.Names(p.Home.Former)
	case obstacle != "" && !patient && r.RequestedBy != record.ByFollow: // nobody would repeat the request of a promotion
		p.drop(r, model.Refused, obstacle)
		return false
	}
	if obstacle != "" && r.Progress.Reason != obstacle {
		p.drop(r, model.Waiting, obstacle)
	}
	return obstacle == ""
}

// claim begins a rollout, and records its hosts and the prior revision.
func (p *planner) claim(r *record.Rollout) {
	present, absent := p.snapshot.Place(p.Environment, r.Selector)
	r.State = model.Running
	r.Progress = record.Progress{Generation: p.generation, Epoch: p.epoch, Prior: p.LiveID, Hosts: present, Absent: absent, Replaces: &record.Replaced{}}
	if p.Live != nil {
		r.Progress.Replaces = &record.Replaced{Version: p.Live.Revision.Version, Revision: p.Live.Revision.ID}
	}
	r.Progress.Addresses, _ = p.snapshot.Addresses(r.Revision.Uses) // only a rollback can lack an address here
	if r.Restore != nil {
		p.claimRestore(r)
	}
	if r.RequestedBy == record.ByWatch {
		r.Progress.Reason, r.Progress.Log = p.rejection()
	}
}

// overrule decides a rollback or a stop at once. A running rollout then reverts to that new decision, and ends afterwards.
func (p *planner) overrule(r *record.Rollout) {
	p.claim(r)
	if running := p.Running; running == nil {
		p.enter(r, model.Stage)
	} else {
		r.Progress.Phases = []model.PhaseStart{{Phase: model.Stage, At: p.now()}} // only one rollout can be stored as running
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

// wantsRollback reports whether the watch's rollback must be requested now.
func (p *planner) wantsRollback() bool {
	reason, _ := p.rejection()
	return reason != "" && !p.gated && !p.Deleted && !p.Live.Undone && !p.Live.Irreversible && p.Live.Progress.Prior != "" &&
		!slices.ContainsFunc(p.Waiting, record.Rollout.Wins)
}

// rejection returns the reason why a host of the live rollout has switched back during the watch, or "" if no host has.
func (p *planner) rejection() (reason string, log []string) {
	for _, h := range p.snapshot.Hosts {
		if r := p.Reports[h.Name]; r.Rejected != "" && p.Live != nil && r.Decision == p.Live.ID && p.Member(h) {
			return fmt.Sprintf("%s switched back from %s: %s", h.Name, p.Live.Revision.Version, r.Rejected), r.Log
		}
	}
	return "", nil
}
