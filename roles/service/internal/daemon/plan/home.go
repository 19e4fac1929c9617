// This file decides when another host becomes the one that holds an environment's data (its home). Package home has the rules of such a change.

package plan

import (
	"slices"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// homePlanner decides which host holds an environment's data (its home), and updates the planner's environment in place.
type homePlanner struct{ *Planner }

// update changes the home host according to the hosts' reports and the operator's request.
func (p homePlanner) update() {
	fleet := p.Fleet(p.term.Generation)
	p.Home = p.Home.Adopt(fleet)
	switch request := p.HomeRequest; {
	case p.Running != nil:
	case p.HasHome() && (p.Settings.HomeIsOff() || p.IsExternal() || p.startsWithoutData()):
		p.Home = p.Home.Assign("", fleet)
	case request.ID != p.Home.Request:
		p.Home.Request = request.ID
		if request.Generation == p.term.Generation && request.Replaces == p.Home.Number {
			p.Home = p.Home.Assign(request.Host, fleet)
			p.Home.Pending = true
		}
	default:
		p.chooseFirst()
	}
	p.Home = p.Home.Confirm(fleet, p.hasYielded, p.connected)
	if p.Deleted { // Stop expecting the host to have the data, because the operator may remove a deleted environment's files.
		p.Home.Stored, p.Home.Restored = false, false
	}
}

// startsWithoutData reports whether a new environment is about to deploy a service with neither volumes
// nor backups. Such a service needs no home host, even if a deleted environment of the same name had one.
// A staging copy that uses others is an exception, because it may have to run beside them. So is a preview.
func (p homePlanner) startsWithoutData() bool {
	if p.Settings.CopyOf != "" && len(p.Settings.Uses) > 0 || p.Settings.Preview != nil {
		return false
	}
	isNew := !p.Deleted && (p.Live == nil || p.Live.Ordinal <= p.Since)
	return isNew && p.Settings.Backup == nil && slices.ContainsFunc(p.Waiting, func(r record.Rollout) bool {
		return r.Action == model.Deploy && len(r.Revision.Service.Volumes) == 0
	})
}

// chooseFirst picks the first home host of an environment that needs one. It does so only if exactly one host has run the service.
func (p homePlanner) chooseFirst() {
	last := p.Served
	allowed := !p.Deleted && !p.Settings.HomeIsOff() && !p.IsExternal()
	if settled := last != nil && p.Running == nil; !allowed || !settled || p.HasHome() {
		return
	}
	if p.Settings.Backup == nil && !last.Revision.Service.IsDatabase() {
		return
	}
	if hosts := p.snapshot.Copies(p.Environment); len(hosts) == 1 {
		p.Home = p.Home.AssignFirst(hosts[0], p.Fleet(p.term.Generation))
	}
}

// hasYielded reports whether a former home host has learned of the new home, and has stopped the service.
func (p homePlanner) hasYielded(host string) bool {
	order, report := p.Orders[host], p.Reports[host]
	return order.Wanted.Leave && order.Wanted.Home.Number == p.Home.Number && report.Left && report.Stamp.Compare(order.Stamp) >= 0
}
