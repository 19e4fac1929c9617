// This file recognises requests from containers on this host. Access rules treat them as coming from
// the host's own address. That matches what other hosts see, because the container runtime applies NAT.

package edge

import (
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// bridgeName matches the interfaces that Podman and Docker create for their networks.
var bridgeName = lazyregexp.New(`^((cni-)?podman\d+|docker\d+|br-[0-9a-f]{12})$`)

// bridges caches the address ranges of the container bridge interfaces.
type bridges struct {
	mu     sync.Mutex
	readAt time.Time
	ranges []netip.Prefix
}

func (b *bridges) contain(ip netip.Addr) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if time.Since(b.readAt) > 250*time.Millisecond { // Read the interfaces again, because a bridge appears only when its first container starts.
		b.readAt, b.ranges = time.Now(), readBridges()
	}
	return Contains(b.ranges, ip)
}

// readBridges returns the address ranges of the container bridges. It omits those that it cannot read, so an error never grants access.
func readBridges() (ranges []netip.Prefix) {
	all, _ := net.Interfaces()
	for _, device := range all {
		if !bridgeName.MatchString(device.Name) {
			continue
		}
		addresses, _ := device.Addrs()
		for _, address := range addresses {
			if prefix, err := netip.ParsePrefix(address.String()); err == nil && !prefix.Addr().IsLinkLocalUnicast() {
				ranges = append(ranges, prefix)
			}
		}
	}
	return ranges
}

// HasContainer reports whether an address belongs to a container of this host.
func (h *Host) HasContainer(ip netip.Addr) bool { return h.bridges.contain(ip) }
