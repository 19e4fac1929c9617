// This file finds the host to which the domain of a staging copy leads.

package recipe

import (
	"context"
	"net"
	"slices"
	"time"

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
