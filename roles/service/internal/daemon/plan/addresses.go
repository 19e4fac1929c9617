// This file updates an environment when one of its dependencies (`uses`) moves to a new address.
//
// Normally a new rollout restarts the service with that address, without an outage. But a new rollout would cut short
// the watch period of the previous one. During a watch, the address is therefore sent directly to the hosts, which
// restart the processes in place. The new rollout follows once the watch is over.

package plan

import (
	"maps"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// readdressPause is the retry delay for the automatic restart that follows a change of a dependency's address.
const readdressPause = 2 * time.Minute

// presentAddresses returns the addresses at which the rollout's hosts would currently reach the environments listed under `uses`.
func (p *Planner) presentAddresses(r *record.Rollout) (addresses map[string]string, problem string) {
	hosts := slices.Concat(p.snapshot.Place(p.Environment, r.Selector))
	if r.Restore != nil && r != p.Live && !r.RestoresExternal() {
		hosts = []string{r.Restore.To}
	}
	return p.snapshot.AddressesOn(r.Revision.Uses, hosts)
}

// addresses returns the addresses of the environments that a rollout depends on. For a restore or a
// rollback, it falls back to the last known address of a dependency that currently has none. Without
// that, two environments that use each other could never be restored after their shared host is lost.
func (p *Planner) addresses(r *record.Rollout) (addresses map[string]string, problem string) {
	addresses, problem = p.presentAddresses(r)
	if recovers := r.Restore != nil || r.Wins(); problem == "" || !recovers || p.Served == nil {
		return addresses, problem
	}
	known := map[string]string{}
	for name, address := range p.Served.Progress.Addresses {
		if p.Served.Revision.Uses[name] == r.Revision.Uses[name] {
			known[name] = address
		}
	}
	maps.Copy(known, addresses)
	if len(known) == p.snapshot.CountAddressed(r.Revision.Uses) {
		problem = ""
	}
	return known, problem
}

// newAddresses returns the current addresses of the used environments if they differ from those of the live rollout, and otherwise nil.
func (p *Planner) newAddresses() map[string]string {
	if !p.Serves() || len(p.Live.Revision.Uses) == 0 {
		return nil
	}
	if addresses, problem := p.presentAddresses(p.Live); problem == "" && !maps.Equal(addresses, p.Live.Progress.Addresses) {
		return addresses
	}
	return nil
}

// watched reports whether the live rollout is still in its watch period.
func (p *Planner) watched() bool {
	length := p.Live.Policy.WatchTime()
	if length == 0 {
		return false
	}
	watches := func(h model.Host) bool { return h.Present && p.Member(h) && p.Reports[h.Name].Watching }
	return p.Live.FinishedAt == nil || p.age(*p.Live.FinishedAt) < length || slices.ContainsFunc(p.snapshot.Hosts, watches)
}

// addressesInPlace returns new addresses of used environments for the host to apply without a rollout, or "" if there are none. Addresses
// are sent this way if they change during the watch period. After that, the host keeps receiving them until a rollout restarts the service.
func (p *Planner) addressesInPlace(host string) string {
	if !p.Serves() || len(p.Live.Revision.Uses) == 0 {
		return ""
	}
	var sent string
	if old := p.Orders[host].Wanted; old.Live == p.Live.ID {
		sent = old.Addresses
	}
	if sent == "" && (p.newAddresses() == nil || !p.watched()) {
		return ""
	}
	if addresses, problem := p.presentAddresses(p.Live); problem == "" {
		return record.JoinAddresses(addresses)
	}
	return sent
}

// AddressRestart returns a request to restart the service if the address of an environment that it uses has changed. The
// restart skips absent hosts. It has no canary and no watch period, because rolling back to the old addresses would not help.
func (p *Planner) AddressRestart() (_ record.Request, due bool) {
	if p.newAddresses() == nil || p.term.Gated || p.Deleted || p.IsClosedByOther() {
		return record.Request{}, false
	}
	if len(p.Open()) > 0 || p.Holder() != "" || p.watched() {
		return record.Request{}, false
	}
	last := p.Newest
	justFailed := last.RequestedBy == record.ByAddress && last.State != model.Live && p.age(*last.FinishedAt) < readdressPause
	present, _ := p.snapshot.PlaceRollout(p.Environment, p.Live.Selector)
	return record.Request{
		Environment: p.Name, Action: model.Restart, From: p.Live.ID, Selector: p.Live.Selector,
		Policy: model.Policy{Absent: len(p.hosts), Watch: new(model.Duration)}, By: record.ByAddress, Unless: new(last.Ordinal),
	}, !justFailed && len(present) > 0
}
