// This file holds the coordinator's rules for which host is the home. The home changes only when an operator asks for it, or when a host's own record shows
// that the database has lost such a change.

package home

import (
	"maps"
	"slices"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// numbersPerGeneration reserves a range of home numbers for each generation.
// A home that is chosen after a database restore thus outranks any choice that the restore lost.
const numbersPerGeneration = 1000

// Choice is the column home of forge.environments. It outlasts the deletion of the environment, as the volumes do.
type Choice struct {
	Host       string `json:"host,omitempty"`       // "": there is no home
	Number     uint64 `json:"number,omitempty"`     // the sequence number of this choice, which never decreases
	Generation uint64 `json:"generation,omitempty"` // the generation in which the coordinator chose the host
	Rollout    string `json:"rollout,omitempty"`    // the last restore or move that went live
	Request    string `json:"request,omitempty"`    // the id of the last request of `env home` that was handled
	Stored     bool   `json:"stored,omitempty"`     // true once the host has reported that it has written this choice to disk
	// Former lists the hosts that may have run the service, and have not confirmed that they have stopped it and written this choice to disk.
	Former []string `json:"former,omitempty"`
	// Pending is true while the home must not start the service yet, because one of the hosts in Former is connected.
	Pending  bool `json:"pending,omitempty"`
	Restored bool `json:"restored,omitempty"` // true if Host got the data through the restore or move in Rollout
}

// Fleet is what the coordinator knows about the hosts.
type Fleet struct {
	Generation uint64
	Reports    map[string]wire.Report // the hosts' latest reports, by host name
	Selects    func(host string) bool // reports whether the environment selects a host; needed because any host can report about any environment
}

// For returns the choice in the form that is sent to the given host.
func (c Choice) For(host string) wire.Home {
	here := c.Host == host
	return wire.Home{Number: c.Number, Host: c.Host, Here: here, Rollout: c.Rollout, Stored: c.Stored && here, Restored: c.Restored}
}

// trusts reports whether a host's own record of the home may override the database.
// That is so only if the database has been restored, or chose its first home without knowing of an earlier one.
func (c Choice) trusts(host string, f Fleet) bool {
	restored := c.Number > 0 && c.Generation != f.Generation
	return restored || c.Number <= 1 && f.Selects(host)
}

// Rival returns a different home host that some host has recorded under the same sequence number. It is then unknown which of the two has the newest data.
func (c Choice) Rival(f Fleet) (rival string, found bool) {
	for _, host := range slices.Sorted(maps.Keys(f.Reports)) {
		r := f.Reports[host].Home
		contradicts := r != nil && r.Number == c.Number && r.Host != c.Host
		if contradicts && c.Host != "" && c.trusts(host, f) {
			return r.Host, true
		}
	}
	return "", false
}

// Adopt returns the choice corrected by the hosts' own records of the home, which take precedence over a restored database.
func (c Choice) Adopt(f Fleet) Choice {
	for _, host := range slices.Sorted(maps.Keys(f.Reports)) {
		if r := f.Reports[host].Home; r != nil && r.Number > c.Number && c.trusts(host, f) {
			c = Choice{
				Host: r.Host, Number: r.Number, Generation: c.Generation, Rollout: r.Rollout, Request: c.Request, Former: c.former(r.Host, f),
				Restored: r.Restored, Pending: true, // Pending is set because the previous home host may still be stopping the service.
			}
		}
	}
	return c
}

// Assign makes a host the home. host is "" if the environment no longer has a home.
func (c Choice) Assign(host string, f Fleet) Choice {
	number := c.Number
	for name, report := range f.Reports {
		if report.Home != nil && (f.Selects(name) || c.trusts(name, f)) {
			number = max(number, report.Home.Number)
		}
	}
	return Choice{
		Host: host, Number: max(number+1, f.Generation*numbersPerGeneration), Generation: f.Generation,
		Rollout: c.Rollout, Request: c.Request, Former: c.former(host, f),
	}
}

// AssignFirst is like Assign, for a home that was chosen automatically.
// The very first home gets the lowest number, so a host's record of an earlier choice that the database has lost still wins.
func (c Choice) AssignFirst(host string, f Fleet) Choice {
	if c.Number > 0 {
		return c.Assign(host, f)
	}
	return Choice{Host: host, Number: 1, Generation: f.Generation, Request: c.Request}
}

// former lists the hosts that must be told that another host is now the home.
func (c Choice) former(home string, f Fleet) []string {
	if home == "" {
		return nil
	}
	hosts := append(slices.Clone(c.Former), c.Host)
	for name, report := range f.Reports {
		runs, wasHome := report.Number > 0 && f.Selects(name), report.Home != nil && report.Home.Here
		if runs || wasHome {
			hosts = append(hosts, name)
		}
	}
	slices.Sort(hosts)
	return slices.DeleteFunc(slices.Compact(hosts), func(name string) bool { return name == "" || name == home })
}

// Confirm records which former home hosts have stopped the service, and whether the new home has stored its record.
func (c Choice) Confirm(f Fleet, yielded, connected func(host string) bool) Choice {
	c.Former = slices.DeleteFunc(slices.Clone(c.Former), yielded)
	c.Pending = c.Pending && slices.ContainsFunc(c.Former, connected)
	if r := f.Reports[c.Host].Home; r != nil && r.Number == c.Number && r.Here {
		c.Stored = true
	}
	return c
}
