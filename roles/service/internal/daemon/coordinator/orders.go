// What each host is to do about an environment. It follows from the environment's rows alone.

package coordinator

import (
	"slices"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// renewEvery is how often the hosts' tokens are renewed. It is short, so that most of a token's lifetime is left for a
// failover.
const renewEvery = record.TokenTTL / 6

type newOrder struct {
	Host   string        `json:"host"`
	Wanted record.Wanted `json:"wanted"`
}

// orders returns the orders that need a new stamp, and the hosts whose order is no longer needed.
func (p *planner) orders() (stamp []newOrder, done []string) {
	domains := record.DigestOf(p.Domains)
	for _, h := range p.snapshot.Hosts {
		wanted, member := p.wanted(h)
		if member {
			wanted.Domains = domains
		}
		old, ordered := p.Orders[h.Name]
		report := p.Reports[h.Name]
		current := old.Wanted == wanted && old.Generation == p.generation && old.Epoch == p.epoch
		switch {
		case !member && !ordered && !p.mustYield(h.Name):
		case !member && current && report.Left && report.Stamp.Compare(old.Stamp) >= 0 && !p.keepsOrder(h.Name):
			done = append(done, h.Name)
		case !current, wanted.Rollout != "" && p.now().Sub(old.StampedAt) >= renewEvery:
			stamp = append(stamp, newOrder{h.Name, wanted})
		}
	}
	for name := range p.Orders {
		if _, known := p.hosts[name]; !known {
			done = append(done, name)
		}
	}
	return stamp, done
}

// wanted returns a host's order, and whether the host belongs to the environment or its rollout.
func (p *planner) wanted(h model.Host) (w record.Wanted, member bool) {
	w.Commands, w.Labels = p.commandsOf(h.Name), p.labelsOf(h)
	w.Handover = p.handoverFor(h.Name)
	if p.Home.Number > 0 {
		w.Home = p.HomeFor(h.Name)
	}
	if w.Commands != "" && !p.Serves() && p.Served != nil && !p.Deleted {
		w.Dormant = p.Served.ID
	}
	if p.Live != nil {
		w.Live, w.Number = p.Live.ID, p.Live.Number
		member = !p.Deleted && p.Member(h)
		w.Runs = member && !p.mustNotStart(h.Name)
	}
	if r := p.Running; r != nil {
		if i := slices.Index(r.Progress.Hosts, h.Name); i >= 0 {
			member = true
			if r.Progress.Phase != model.Revert {
				w.Rollout, w.Step, w.Before, w.Traffic = r.ID, p.orderedStep(r, i), i == 0 && runsBefore(r), r.Policy.Canary > 0
				if r.Progress.Phase == model.Fetch {
					w.Snapshot = r.Progress.Snapshot
				}
			}
			if i == 0 && p.leases && r.AbortedBy == "" && !r.Progress.BeforeUntil.IsZero() {
				w.Lease = r.ID
			}
		}
	}
	// A host stays in the environment after a failed first rollout, because leaving would delete the output that explains the
	// failure.
	if old, ordered := p.Orders[h.Name]; ordered && !old.Wanted.Leave && !p.Deleted && h.Carries(p.Settings.Hosts) && p.Reports[h.Name].Number == 0 {
		member = member || !p.mustYield(h.Name) && p.Reports[h.Name].SetAside == nil
	}
	w.Leave = !member
	if member && !w.Runs {
		// The host is new to the environment. If it were sent the live decision without an instance, it would adopt that
		// decision as "stopped", and would not start the service when it gets the labels later.
		w.Live, w.Number = "", 0
	}
	return w, member
}
