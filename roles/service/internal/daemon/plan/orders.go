// This file derives each host's order, which is the desired state of an environment on that host, from the environment's database rows alone.

package plan

import (
	"cmp"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// renewEvery is how often the coordinator renews the hosts' orders during a rollout. Orders expire after
// record.TokenTTL. Renewing them long before that leaves enough time for a failover of the coordinator.
const renewEvery = record.TokenTTL / 6

// orderPlanner computes the desired state (the order) that is sent to each host of an environment.
type orderPlanner struct{ *Planner }

// Order is a new desired state of an environment, for one host.
type Order struct {
	Host   string        `json:"host"`
	Wanted record.Wanted `json:"wanted"`
}

// orders works out how the hosts' orders must change. It returns the orders to store, each of which
// needs a new version stamp, and the names of the hosts that no longer need an order.
func (p orderPlanner) orders() (stamp []Order, done []string) {
	domains, rules := record.DigestOf(p.Domains), p.RulesDigest()
	for _, h := range p.snapshot.Hosts {
		wanted, member := p.wanted(h)
		if member {
			wanted.Domains, wanted.Rules = domains, rules
			wanted.Closure = p.closureOn(h)
			wanted.HasEditions, wanted.Editions = true, p.RuleEditions()
		}
		old, ordered := p.Orders[h.Name]
		report := p.Reports[h.Name]
		current := old.Wanted == wanted && old.Generation == p.term.Generation && old.Epoch == p.term.Epoch
		switch {
		case !member && !ordered && !p.mustYield(h.Name):
		case !member && current && report.Left && report.Stamp.Compare(old.Stamp) >= 0 && !p.keepsOrder(h.Name):
			done = append(done, h.Name)
		case !current, wanted.Rollout != "" && p.now().Sub(old.StampedAt).Abs() >= renewEvery:
			stamp = append(stamp, Order{h.Name, wanted})
		}
	}
	for name := range p.Orders {
		if _, known := p.hosts[name]; !known {
			done = append(done, name)
		}
	}
	return stamp, done
}

// wanted returns the environment's desired state on a host, and whether the host belongs to the environment or its rollout.
func (p orderPlanner) wanted(h model.Host) (w record.Wanted, member bool) {
	if p.IsConsole() {
		member = p.servesConsole(h)
		return record.Wanted{Leave: !member}, member
	}
	w.Commands, w.Labels, w.Disposal = p.commandsOf(h.Name), p.labelsOf(h), p.disposal()
	if r := p.Running; r != nil && r.Progress.OldHome == h.Name {
		w.Handover = oldHome{p.Planner, r}.order()
	}
	if p.Undo != nil {
		w.Prepared, w.Proven = p.Undo.Progress.Check, p.Undo.Progress.Start
	} else if p.Closure != nil {
		w.Prepared = p.Closure.Check
	}
	if p.Home.Number > 0 {
		w.Home = p.Home.For(h.Name)
		w.TrackVolumes, w.Log, w.Interims = w.Home.Here, p.logOn(h), p.watchesChanges(h)
	}
	if w.Commands != "" && !p.Serves() && p.Served != nil && !p.Deleted {
		w.Dormant = p.Served.ID
	}
	if p.Live != nil {
		w.Live, w.Number = p.Live.ID, p.Live.Number
		member = !p.Deleted && p.Member(h)
		w.Runs = member && !p.mustNotStart(h.Name)
	}
	if w.Runs {
		w.Addresses = p.addressesInPlace(h.Name)
		w.LeftOut = p.isLeftOut(h.Name)
	}
	if r := p.Running; r != nil {
		if i := slices.Index(r.Progress.Hosts, h.Name); i >= 0 {
			member = true
			if r.Progress.Phase != model.Revert {
				w.Rollout, w.Step, w.Before, w.Traffic = r.ID, orderedStep(r, i), ordersBefore(r, i), r.Policy.Canary > 0
				if r.Progress.Phase == model.Fetch && r.Action == model.Move {
					w.Snapshot = r.Progress.Snapshot
				}
			}
			if i == 0 && r.AbortedBy == "" && !r.Progress.BeforeUntil.IsZero() {
				w.Lease = r.ID
			}
		}
	}
	// Keep the host in the environment after a failed first rollout. Removing it would delete the logs that explain the failure.
	if old, ordered := p.Orders[h.Name]; ordered && !old.Wanted.Leave && !p.Deleted && h.Carries(p.Settings.Hosts) && p.Reports[h.Name].Number == 0 {
		member = member || !p.mustYield(h.Name) && p.Reports[h.Name].SetAside == nil
	}
	w.Leave = !member
	if member && !w.Runs {
		// The host is new to the environment and gets no live instance, so omit the live rollout too. A live rollout without an instance
		// would make the host record the service as stopped. The service would then stay stopped even after the host got the right labels.
		w.Live, w.Number = "", 0
	}
	return w, member
}

func (p orderPlanner) disposal() wire.Disposal {
	switch {
	case !p.Settings.IsDisposable() || p.term.Feature < fsm.Feature14:
		return wire.Lasting
	case p.Deleted:
		return wire.Erased
	}
	return wire.Disposable
}

// mustYield reports whether a host must be ordered to stop the service because another host is the
// home. This applies even if the host's labels do not match the environment.
func (p orderPlanner) mustYield(host string) bool {
	return slices.Contains(p.Home.Former, host) || p.Waits(host) && p.Reports[host].Serving != ""
}

// mustNotStart reports whether a new home host must wait before it starts the service.
func (p orderPlanner) mustNotStart(host string) bool {
	return p.HasHome() && p.Reports[host].Number == 0 && (p.Home.Pending || p.Doubt(p.term.Generation) != "")
}

// keepsOrder reports whether a host that no longer runs the environment should still get an order for
// it. The order keeps the host reporting, so that `env status` can list the data left on that host.
func (p orderPlanner) keepsOrder(host string) bool {
	return !p.Deleted && len(p.Reports[host].SetAside) > 0 || slices.Contains(p.Home.Former, host)
}

// commandsOf returns the ids of the commands to list in a host's order.
func (p orderPlanner) commandsOf(host string) string {
	var ids []string
	for _, c := range p.Commands {
		if c.Host == host && !c.State.Final() {
			ids = append(ids, c.ID)
		}
	}
	return strings.Join(ids, " ")
}

// labelsOf returns the host's labels if the service restricts some of its processes by label, and "" otherwise.
func (p orderPlanner) labelsOf(h model.Host) string {
	none := &record.Rollout{}
	if cmp.Or(p.Live, none).Revision.Service.Narrowed() || cmp.Or(p.Running, none).Revision.Service.Narrowed() {
		return strings.Join(h.Labels, " ")
	}
	return ""
}
