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
func (in Installer) Describe(ctx context.Context, hosts []string) (lines []string) {
	isHost := func(host string) bool { return slices.Contains(in.Folder.Installed(host), setup.DeployHost) }
	var list service.EnvironmentList
	var err error
	if slices.ContainsFunc(hosts, isHost) {
		list, err = call(ctx, in, in.Folder.Hosts, API.Environments)
	}
	for _, host := range hosts {
		switch name, sites := in.withAddresses(ctx, host), sitesOn(list.Environments, in.label(host)); {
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
func (in Installer) withAddresses(ctx context.Context, host string) string {
	if net.ParseIP(host) != nil {
		return host
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	addresses, _ := in.LookupHost(ctx, host) // A failed lookup is ignored, because the name may exist only in ssh's configuration.
	return withDetails(host, addresses)
}

func sitesOn(environments []service.Environment, host string) (sites []string) {
	for _, e := range environments {
		if status, listed := hostStatus(e, host); listed && (e.HealthState() != "" || status.Version != "") {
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
