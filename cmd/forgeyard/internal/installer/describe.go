// This file describes machines for a confirmation prompt, so that the operator notices when they are not the intended
// ones.

package installer

import (
	"context"
	"net"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// Describe returns a line for each machine, with its addresses and the sites that it serves. It also works if the fleet is down.
func (fleet Fleet) Describe(ctx context.Context, hosts []string) (lines []string) {
	isHost := func(host string) bool { return slices.Contains(fleet.Folder.Installed(host), setup.DeployHost) }
	var list service.EnvironmentList
	var err error
	if slices.ContainsFunc(hosts, isHost) {
		list, err = Call(ctx, fleet, fleet.Folder.Hosts, API.Environments)
	}
	for _, host := range hosts {
		switch name, sites := fleet.withAddresses(ctx, host), sitesOn(list.Environments, fleet.HostName(host)); {
		case err != nil && isHost(host):
			lines = append(lines, name+" may be serving sites; the daemons cannot say which")
		case sites == nil:
			lines = append(lines, name+" serves no site")
		default:
			lines = append(lines, name+" serves "+strings.Join(sites, ", "))
		}
	}
	return lines
}

// withAddresses formats a host name with its current IP addresses, for a message. The addresses help
// the user tell an old server from its replacement, which often has the same name.
func (fleet Fleet) withAddresses(ctx context.Context, host string) string {
	if net.ParseIP(host) != nil {
		return host
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	addresses, _ := fleet.LookupHost(ctx, host) // A failed lookup is ignored, because the name may exist only in ssh's configuration.
	return withDetails(host, addresses)
}

func sitesOn(environments []service.Environment, host string) (sites []string) {
	for _, e := range environments {
		if status, listed := HostStatus(e, host); listed && (e.HealthState() != "" || status.Version != "") {
			sites = append(sites, withDetails(e.Name, e.Settings.Domains))
		}
	}
	return sites
}

func withDetails(name string, details []string) string {
	if len(details) == 0 {
		return name
	}
	return name + " (" + strings.Join(details, ", ") + ")"
}

// HostStatus returns what the named host reports about an environment.
func HostStatus(e service.Environment, name string) (status service.HostStatus, found bool) {
	if i := slices.IndexFunc(e.Hosts, func(h service.HostStatus) bool { return h.Name == name }); i >= 0 {
		return e.Hosts[i], true
	}
	return status, false
}
