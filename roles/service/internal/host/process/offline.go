// This file lists the destinations that remain open to a copy of another environment.

package process

import (
	"cmp"
	"net"
	"net/netip"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/config/pgurl"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// reachable returns the addresses of the used environments, and the revision's own private port.
//
// A database elsewhere has no address in the fleet, and its name may resolve to a new one at any time. If one is used,
// the result has the ports of the PostgreSQL URLs among the variables, and that of DNS, on every host.
func reachable(rev model.Revision, privateIP string, variables map[string]string) (open []netip.AddrPort) {
	add := func(host, port string) {
		if address, err := netip.ParseAddrPort(net.JoinHostPort(host, port)); err == nil {
			open = append(open, address)
		}
	}
	for _, address := range rev.Addresses {
		host, port, _ := net.SplitHostPort(address) // The address was generated during the rollout, so it is valid.
		add(host, port)
	}
	if _, port, err := net.SplitHostPort(rev.Listen); err == nil {
		add(privateIP, port)
	}
	if len(rev.Addresses) == len(rev.Uses) {
		return open
	}
	const everyHost = "0.0.0.0"
	add(everyHost, "53")
	for _, value := range variables {
		if p, err := pgurl.Split(value); err == nil && pgurl.IsAnyURL(value) {
			for port := range strings.SplitSeq(p["port"], ",") {
				add(everyHost, cmp.Or(port, "5432"))
			}
		}
	}
	return open
}
