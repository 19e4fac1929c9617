// This file decides where a command without a way out may connect.

package supervisor

import (
	"encoding/binary"
	"net/netip"
	"slices"
	"syscall"
)

// Outbound confines the connections of a task to loopback, its container's own address, and Allowed. It guards against
// a program that does what it does in production, and not against one that tries to escape.
type Outbound struct {
	// Allowed lists further destinations. The address 0.0.0.0 stands for every host.
	Allowed []netip.AddrPort `json:"allowed,omitempty"`
	// Advice ends the line of output that names a refused destination.
	Advice string `json:"advice"`
}

// outboundSocket is the socket in a container's folder on which its first process hands its filter to the supervisor.
const outboundSocket = "outbound.sock"

func (o Outbound) allows(to netip.AddrPort) bool {
	return to.Addr().IsLoopback() || to.Addr().IsUnspecified() || slices.Contains(o.Allowed, to) ||
		slices.Contains(o.Allowed, netip.AddrPortFrom(netip.IPv4Unspecified(), to.Port()))
}

// destinationIn decodes a struct sockaddr. isIP is false for other families, and for one that the kernel refuses.
func destinationIn(raw []byte) (to netip.AddrPort, isIP bool) {
	var ip []byte
	switch {
	case len(raw) >= 8 && binary.NativeEndian.Uint16(raw) == syscall.AF_INET:
		ip = raw[4:8]
	case len(raw) >= 24 && binary.NativeEndian.Uint16(raw) == syscall.AF_INET6:
		ip = raw[8:24]
	default:
		return to, false
	}
	address, _ := netip.AddrFromSlice(ip) // It has 4 or 16 bytes.
	return netip.AddrPortFrom(address.Unmap(), binary.BigEndian.Uint16(raw[2:])), true
}
