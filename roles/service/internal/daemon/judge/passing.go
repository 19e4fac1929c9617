// This file finds the sites whose visitors the other hosts cannot pass on.

package judge

import (
	"fmt"
	"slices"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// These are the codes of doctor's findings about passing visitors on.
const (
	CodeUnreachedHost = "FY-SVC-084"
	CodeUnsharedSite  = "FY-SVC-085"
)

// Passing returns the findings about sites that only some hosts can answer. unreached holds what each host has reported
// in wire.Readiness.
func Passing(s record.Snapshot, unreached map[string][]wire.HostPort) (found []health.Finding) {
	var blocked, unshared []string
	for _, h := range s.Hosts {
		for _, port := range unreached[h.Name] {
			if target := s.Host(port.Host); target.Present && !target.Stopping {
				blocked = append(blocked, fmt.Sprintf("%s does not reach %s at %s", h.Name, port.Host, port.Address))
			}
		}
	}
	for _, e := range s.Environments {
		if p := (Place{e, s}); p.live() && len(e.Domains) > 0 && p.isUnshared() {
			unshared = append(unshared, e.Name+" on "+record.Names(namesOf(p.members())))
		}
	}
	if blocked != nil {
		found = append(found, health.Finding{
			Code: CodeUnreachedHost, Severity: health.SeverityWarning, Evidence: record.Names(blocked),
			Summary: "visitors cannot be passed to the host of their site",
			Fix:     "let those ports through the firewalls of that host and of the private network",
		})
	}
	if unshared != nil {
		found = append(found, health.Finding{
			Code: CodeUnsharedSite, Severity: health.SeverityNote, Evidence: record.Names(unshared),
			Summary: fmt.Sprintf("sites that cannot be behind a balancer of all hosts: %d", len(unshared)),
			Fix:     "give each host an entry under private_addresses in fleet.yaml, and run: forgeyard fleet apply",
		})
	}
	return found
}

// isUnshared reports whether a host has the site's labels without running it, and has no address to pass it to.
func (p Place) isUnshared() bool {
	lacksAddress := func(h model.Host) bool {
		entry, canRelay := wire.RelayHostOf(h)
		return canRelay && !entry.Address.IsValid()
	}
	waits := func(h model.Host) bool { return h.Carries(p.Labels()) && !p.Member(h) }
	return slices.ContainsFunc(p.Hosts, waits) && slices.ContainsFunc(p.members(), lacksAddress)
}
