// This file picks a fleet's addresses: fixed ports for interactive use, and free ports for tests.

package fleet

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
)

// Ports says where a fleet listens. Zero values mean free ports.
type Ports struct {
	Cluster int // the first node's UDP port for other daemons; each further node adds Step
	Agents  int // the first node's UDP port for agents and hosts
	HTTP    int // the first node's TCP port for the API
	Step    int
}

// DevPorts are the documented ports of `forgeyard dev`.
func DevPorts() Ports { return Ports{Cluster: 7443, Agents: 7444, HTTP: 7480, Step: 10} }

var loopback = netip.AddrFrom4([4]byte{127, 0, 0, 1})

// Free ports are picked below the kernel's ephemeral range, which starts at 32768 by default. Otherwise the kernel
// could give a daemon's port to another socket while the daemon is not running.
const firstFree, lastFree = 10000, 32767

// FreeAddress returns an unused loopback address for "udp" or "tcp", on which a process can later listen. It fails if fifty ports in a row are taken.
func FreeAddress(network string) (netip.AddrPort, error) { return addressNear(network, 0, 0) }

// addressNear returns a loopback address with a free port. It tries the ports want, want+step,
// want+2*step and so on. If want is 0, it tries random ports.
func addressNear(network string, want, step int) (_ netip.AddrPort, err error) {
	for try := range 50 {
		port := want + try*step
		if want == 0 {
			port = firstFree + rand.IntN(lastFree-firstFree+1)
		}
		var socket io.Closer
		if addr := fmt.Sprintf("%s:%d", loopback, port); network == "udp" {
			socket, err = net.ListenPacket(network, addr)
		} else {
			socket, err = net.Listen(network, addr)
		}
		if err == nil {
			return netip.AddrPortFrom(loopback, uint16(port)), socket.Close()
		}
	}
	return netip.AddrPort{}, fmt.Errorf("no free port: %w", err)
}
