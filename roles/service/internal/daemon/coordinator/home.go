// Choosing an environment's home. It is pure, as plan.go is.
//
// The home changes only when a person asks for it, or when a host's record shows that the database has lost such a change.

package coordinator

import (
	"maps"
	"slices"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// numbersPerGeneration makes a choice after a restore of the database outrank those that the database has lost.
const numbersPerGeneration = 1000

// planHome updates p.Home from the hosts' reports and the operator's request.
func (p *planner) planHome() {
	if !p.homes {
		return
	}
	p.Home.Former = slices.Clone(p.Home.Former) // other workers read the snapshot
	p.adoptRecords()
	switch request := p.HomeRequest; {
	case p.HasHome() && p.Running == nil && (p.Settings.HomeIsOff() || p.startsWithoutData()):
		p.setHome("")
	case request.ID != p.Home.Request && p.Running == nil:
		p.Home.Request = request.ID
		if request.Generation == p.generation && request.Replaces == p.Home.Number {
			p.setHome(request.Host)
			p.Home.Pending = true
		}
	default:
		p.chooseFirstHome()
	}
	h := &p.Home
	h.Former = slices.DeleteFunc(h.Former, p.hasYielded)
	h.Pending = h.Pending && slices.ContainsFunc(h.Former, p.connected)
	if r := p.Reports[h.Host].Home; p.Deleted { // its operator may now delete its files
		h.Stored = false
	} else if r != nil && r.Number == h.Number && r.Here {
		h.Stored = true
	}
}

// adoptRecords lets the hosts' records win over a restored database.
func (p *planner) adoptRecords() {
	for _, host := range slices.Sorted(maps.Keys(p.Reports)) {
		if r := p.Reports[host].Home; r != nil && r.Number > p.Home.Number && p.Trusts(host, p.generation) {
			p.Home = record.Home{
				Host: r.Host, Number: r.Number, Generation: p.Home.Generation, Rollout: r.Rollout, Request: p.Home.Request, Former: p.formerHomes(r.Host),
			}
		}
	}
}

// startsWithoutData reports whether a new environment under an old name is about to run a service that needs no home.
func (p *planner) startsWithoutData() bool {
	isNew := !p.Deleted && (p.Live == nil || p.Live.Ordinal <= p.Since)
	return isNew && p.Settings.Backup == nil && slices.ContainsFunc(p.Waiting, func(r record.Rollout) bool {
		return r.Action == model.Deploy && len(r.Revision.Service.Volumes) == 0
	})
}

// chooseFirstHome makes the only host that has run a service its home, if the service needs one.
func (p *planner) chooseFirstHome() {
	last := p.Served
	if !p.homes || p.HasHome() || p.Deleted || p.Settings.HomeIsOff() || last == nil || p.Running != nil {
		return
	}
	if p.Settings.Backup == nil && !last.Revision.Service.IsDatabase() {
		return
	}
	hosts := slices.DeleteFunc(slices.Clone(p.snapshot.Hosts), func(h model.Host) bool {
		report := p.Reports[h.Name]
		tookPart := slices.Contains(last.Progress.Hosts, h.Name) || slices.Contains(last.Progress.Absent, h.Name)
		return !p.Member(h) || report.Number == 0 && !tookPart
	})
	switch {
	case len(hosts) != 1:
	case p.Home.Number == 0: // the lowest number, which any record that the database has lost outranks
		p.Home = record.Home{Host: hosts[0].Name, Number: 1, Generation: p.generation, Request: p.Home.Request}
	default:
		p.setHome(hosts[0].Name)
	}
}

// setHome records a choice. host is "" if the environment no longer has a home.
func (p *planner) setHome(host string) {
	number := p.Home.Number
	for name, report := range p.Reports {
		if report.Home != nil && (p.Selects(name) || p.Trusts(name, p.generation)) {
			number = max(number, report.Home.Number)
		}
	}
	p.Home = record.Home{
		Host: host, Number: max(number+1, p.generation*numbersPerGeneration), Generation: p.generation,
		Rollout: p.Home.Rollout, Request: p.Home.Request, Former: p.formerHomes(host),
	}
}

// formerHomes lists the hosts that must hear that another one is the home.
func (p *planner) formerHomes(home string) []string {
	if home == "" {
		return nil
	}
	hosts := append(slices.Clone(p.Home.Former), p.Home.Host)
	for name, report := range p.Reports {
		if report.Number > 0 && p.Selects(name) || report.Home != nil && report.Home.Here {
			hosts = append(hosts, name)
		}
	}
	slices.Sort(hosts)
	return slices.DeleteFunc(slices.Compact(hosts), func(name string) bool { return name == "" || name == home })
}

// hasYielded reports whether a host has stopped the service on an order that names the present home.
func (p *planner) hasYielded(host string) bool {
	order, report := p.Orders[host], p.Reports[host]
	return order.Wanted.Leave && order.Wanted.Home.Number == p.Home.Number && report.Left && report.Stamp.Compare(order.Stamp) >= 0
}

// connected also counts a host that may only be moving to another daemon.
func (p *planner) connected(host string) bool {
	h := p.hosts[host]
	return h.Present || h.LastSeen != nil && p.now().Sub(*h.LastSeen) < reconnectTime
}

// mustYield reports whether a host needs an order to stop, whether or not it has the environment's labels.
func (p *planner) mustYield(host string) bool {
	return slices.Contains(p.Home.Former, host) || p.Waits(host) && p.Reports[host].Serving != ""
}

// mustNotStart reports whether a home that does not run the service yet has to wait.
func (p *planner) mustNotStart(host string) bool {
	return p.HasHome() && p.Reports[host].Number == 0 && (p.Home.Pending || p.Doubt(p.generation) != "")
}

// keepsOrder reports whether a host that has left stays in view, so that `env status` can name the data that it still has.
func (p *planner) keepsOrder(host string) bool {
	return !p.Deleted && len(p.Reports[host].SetAside) > 0 || slices.Contains(p.Home.Former, host)
}
