// This file has the coordinator's rules for choosing an environment's home host. The home changes only at
// an operator's request. If the database loses such a change, it is recovered from a host's own record.

package home

import (
	"maps"
	"slices"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// numbersPerGeneration is how many values of Choice.Number each generation has. A database restore raises
// the generation, so a home chosen afterwards has a higher number than any choice that the restore lost.
const numbersPerGeneration = 1000

// Choice records an environment's home host, in the column forge.environments.home. Like the volumes, it survives the deletion of the environment.
type Choice struct {
	Host       string `json:"host,omitempty"`       // "": there is no home
	Number     uint64 `json:"number,omitempty"`     // orders successive choices of a home host; it never decreases
	Generation uint64 `json:"generation,omitempty"` // the generation in which the coordinator chose the host
	Rollout    string `json:"rollout,omitempty"`    // the last restore or move that went live
	Request    string `json:"request,omitempty"`    // the id of the last request of `env home` that was handled
	Stored     bool   `json:"stored,omitempty"`     // whether the host has confirmed saving this Choice to disk
	// Former lists earlier hosts that may still run the service. A host stays listed until it confirms
	// that it has stopped the service and saved this Choice to disk.
	Former []string `json:"former,omitempty"`
	// Pending is true while a host in Former is still connected. During that time the home host must not start the service.
	Pending  bool `json:"pending,omitempty"`
	Restored bool `json:"restored,omitempty"` // true if Host got the data through the restore or move in Rollout
	// Replaced is set if that restore has replaced data that Host had.
	Replaced *Replacement `json:"replaced,omitempty"`
}

// Replacement describes a restore that has replaced the home's data. Backups follow it.
type Replacement struct {
	wire.Discarded
	Restored model.Snapshot `json:"restored"`
	Aside    string         `json:"aside,omitempty"`   // the new name of a replaced database elsewhere
	Saves    bool           `json:"saves,omitempty"`   // whether the discarded data is backed up
	UndoOf   string         `json:"undo_of,omitempty"` // the application whose undo has requested the restore
	// NoBackups is true if the replacement is recorded only for Aside.
	NoBackups bool `json:"no_backups,omitempty"`
}

// Fleet is what the coordinator knows about the hosts.
type Fleet struct {
	Generation uint64
	Reports    map[string]wire.Report // the hosts' latest reports, by host name
	// Selects reports whether the environment is configured to run on the host. A report alone does not
	// prove that, because any host can send a report about any environment.
	Selects func(host string) bool
}

// For converts c to the wire.Home message for the given host.
func (c Choice) For(host string) wire.Home {
	here := c.Host == host
	return wire.Home{Number: c.Number, Host: c.Host, Here: here, Rollout: c.Rollout, Stored: c.Stored && here, Restored: c.Restored}
}

// trusts reports whether to believe a host that disagrees with the database about the environment's home. The database may be
// wrong in two cases: it was restored from a backup, or its first home was chosen without knowing that one already existed.
func (c Choice) trusts(host string, f Fleet) bool {
	restored := c.Number > 0 && c.Generation != f.Generation
	return restored || c.Number <= 1 && f.Selects(host)
}

// Rival detects a conflicting home assignment. If a host has recorded a different home host under c's
// sequence number, Rival returns that home. It is then unknown which of the two has the newest data.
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

// Adopt returns the newest choice of the environment's home host, from c or from the hosts' reports. A
// host can know a newer choice than c if the database was restored from a backup.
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

// AssignFirst is like Assign, but for a home host that was chosen automatically. If the database records no earlier home, the choice gets
// Number 1, the lowest. So if a database restore has lost an earlier choice, the record of that choice on its host still takes precedence.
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

// Confirm returns a copy of c without the former home hosts that have stopped the service. It also
// sets Stored once the new home reports that it has saved the choice.
func (c Choice) Confirm(f Fleet, yielded, connected func(host string) bool) Choice {
	c.Former = slices.DeleteFunc(slices.Clone(c.Former), yielded)
	c.Pending = c.Pending && slices.ContainsFunc(c.Former, connected)
	if r := f.Reports[c.Host].Home; r != nil && r.Number == c.Number && r.Here {
		c.Stored = true
	}
	return c
}
