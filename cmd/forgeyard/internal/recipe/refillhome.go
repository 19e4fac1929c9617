// This file chooses the host on which a staging copy runs.

package recipe

import (
	"context"
	"net"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// lookUp returns a function that resolves names. It returns no address for a name that cannot be resolved.
func lookUp(ctx context.Context) func(name string) []string {
	return func(name string) []string {
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		addresses, _ := net.DefaultResolver.LookupHost(ctx, name)
		return addresses
	}
}

// hostOfDomain returns the one of several hosts to which the first domain leads, or "" if there is no such host.
func hostOfDomain(domains []string, hosts []model.HostStatus, resolve func(name string) []string) string {
	if len(domains) == 0 || len(hosts) < 2 {
		return ""
	}
	addresses := resolve(domains[0])
	hosts = slices.DeleteFunc(slices.Clone(hosts), func(h model.HostStatus) bool {
		return !slices.ContainsFunc(addresses, func(a string) bool { return slices.Contains(resolve(h.Name), a) })
	})
	if len(hosts) != 1 {
		return ""
	}
	return hosts[0].Name
}

func homeOf(e model.Environment) string {
	if e.Data == nil {
		return ""
	}
	return e.Data.Home
}

// homeFor returns the host on which a copy is to run, or "" if the daemon needs no help to choose it. That is its own host if it is
// present, and otherwise its original's. Naming the own host again lets a copy start after its volumes have been deleted or lost.
func homeFor(e, original model.Environment) string {
	present := func(name string) bool {
		return slices.ContainsFunc(e.Hosts, func(h model.HostStatus) bool { return h.Name == name && h.Present })
	}
	hasHome := homeOf(e) != ""
	switch {
	case hasHome && present(e.Data.Home):
		return e.Data.Home
	case !hasHome && len(e.Hosts) < 2, original.Data == nil:
		return ""
	case original.Data.Home == "" && original.Settings.External == nil:
		return ""
	case present(original.Data.Home):
		return original.Data.Home
	}
	if i := slices.IndexFunc(e.Hosts, func(h model.HostStatus) bool { return h.Present }); i >= 0 {
		return e.Hosts[i].Name
	}
	return original.Data.Home // An environment that has a home lists no other host.
}

// sharedHome returns the host that a copy without data shares with the others, or "" if it need not join them.
// The copy of a database elsewhere runs on one host, whose port the other hosts may not reach. The first copy
// takes the host to which the domain leads.
func (p refillPlan) sharedHome(copies map[string]model.Environment, name string) string {
	e := copies[name]
	hasExternal := slices.ContainsFunc(p.copies, func(c copyPlan) bool { return c.original.Settings.External != nil })
	if !hasExternal || hasVolumes(e) || e.Settings.HomeIsOff() || homeOf(e) == "" && len(e.Hosts) < 2 {
		return ""
	}
	for _, c := range p.copies {
		if other := copies[c.Name]; c.Name != name && envops.Host(other, homeOf(other)).Present {
			return homeOf(other)
		}
	}
	if envops.Host(e, p.pointedAt).Present {
		return p.pointedAt
	}
	return ""
}
