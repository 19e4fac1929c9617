// This file checks whether a daemon can listen on the address by which the fleet knows its machine.

package plan

import (
	"bytes"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// lacksItsAddress reports whether the daemon's listen address is missing from the machine's network
// interfaces. That is true of the public address of most cloud servers, which are behind NAT.
func (m Machine) lacksItsAddress() bool {
	address, err := netip.ParseAddr(m.Host)
	if err != nil || address.IsLoopback() || len(m.State.Addresses) == 0 || m.State.Runs(setup.DaemonUnit) {
		return false
	}
	listen := []byte(`listen: "` + net.JoinHostPort(m.Host, ""))
	listensThere := slices.ContainsFunc(m.Files, func(f File) bool { return f.Unit == setup.DaemonUnit && bytes.Contains(f.Content, listen) })
	return listensThere && !slices.Contains(m.State.Addresses, address.Unmap())
}

func (m Machine) addressProblem() string {
	var own []string
	for _, address := range m.State.Addresses {
		if address.IsGlobalUnicast() {
			own = append(own, address.String())
		}
	}
	return fmt.Sprintf("its daemon cannot listen on this address, because the machine itself has only %s, as behind a provider's NAT. "+
		"Use a host name that leads to the machine, or its private address: forgeyard fleet move %s=NAME", strings.Join(own, ", "), m.Host)
}
