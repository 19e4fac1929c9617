// This file implements connected sockets, which get an error when nothing listens at the destination.

package netsim

import (
	"fmt"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"
)

// dialled is a connected socket of the network.
type dialled struct {
	*packetConn
	to netip.AddrPort

	mu      sync.Mutex
	refused bool // a "connection refused" error is waiting to be returned to the caller
}

// Dial opens a connected socket. As with a real kernel, sending to an address with no listener gives
// "connection refused". A partition or LoseRefusals suppresses that error.
func (n *Network) Dial(from, to string) net.Conn {
	return &dialled{packetConn: n.Listen(from).(*packetConn), to: parse(to)}
}

// firstEphemeralPort is the lowest port that DialAs assigns.
const firstEphemeralPort = 49152

// DialAs is like Dial, but the socket belongs to the process that listens at the given address. So a partition, delay or
// Unplug of that address affects this socket too.
func (n *Network) DialAs(process, to string) net.Conn {
	of := parse(process)
	n.mu.Lock()
	var at netip.AddrPort
	for taken := true; taken; _, taken = n.behind[at] {
		at = netip.AddrPortFrom(of.Addr(), firstEphemeralPort+n.further%(1<<16-firstEphemeralPort))
		n.further++
	}
	n.behind[at] = of
	n.mu.Unlock()
	return n.Dial(at.String(), to)
}

// LoseRefusals sets whether "connection refused" replies are dropped, as by a firewall that blocks ICMP.
func (n *Network) LoseRefusals(lose bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.loseRefusals = lose
}

// Reject refuses the packets that connected sockets send to an address, even if somebody listens there. Packets of other
// sockets pass. It simulates a firewall that rejects unknown protocols.
func (n *Network) Reject(addr string, reject bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if reject {
		n.rejected[parse(addr)] = true
	} else {
		delete(n.rejected, parse(addr))
	}
}

// refuses reports whether the destination rejects a packet from a connected socket, as a closed port
// does. The result "heard" says whether the rejection reaches the sender.
func (n *Network) refuses(from, to netip.AddrPort) (refused, heard bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.cable(link{from, to})
	if n.cuts[l] || n.off[l.from] {
		return false, false
	}
	if n.conns[to] != nil && !n.off[l.to] && !n.rejected[to] {
		return false, false
	}
	n.stats.Refused++
	return true, !n.loseRefusals && !n.cuts[link{l.to, l.from}] && !n.loses() && !n.loses()
}

// loses decides at random whether a packet is lost; the caller holds mu.
func (n *Network) loses() bool { return n.bad.Loss > 0 && n.rnd.Float64() < n.bad.Loss }

// RemoteAddr is the address that the socket talks to.
func (c *dialled) RemoteAddr() net.Addr { return net.UDPAddrFromAddrPort(c.to) }

// Write sends one packet. Like a connected UDP socket, it fails if an earlier packet was refused and no call has returned that error yet.
func (c *dialled) Write(b []byte) (int, error) {
	if err := c.pending("write"); err != nil {
		return 0, err
	}
	refused, heard := c.n.refuses(c.at, c.to)
	if refused {
		if heard {
			c.mu.Lock()
			c.refused = true
			c.mu.Unlock()
			c.nudge()
		}
		return len(b), nil
	}
	return c.WriteTo(b, net.UDPAddrFromAddrPort(c.to))
}

// Read blocks until a packet arrives. It returns an error if the peer's address has refused a packet.
func (c *dialled) Read(b []byte) (int, error) {
	for {
		if err := c.pending("read"); err != nil {
			return 0, err
		}
		p, wait, changed, err := c.next()
		if err != nil {
			return 0, &net.OpError{Op: "read", Net: "netsim", Addr: c.RemoteAddr(), Err: err}
		}
		if p != nil {
			if p.from == c.to && c.n.arrive(p, c.at) {
				return copy(b, p.payload), nil
			}
			continue
		}
		if wait < 0 {
			<-changed
			continue
		}
		timer := time.NewTimer(wait)
		select {
		case <-timer.C:
		case <-changed:
			timer.Stop()
		}
	}
}

// pending returns ECONNREFUSED if a packet has been refused since the last call, and otherwise nil.
func (c *dialled) pending(op string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.refused {
		return nil
	}
	c.refused = false
	return &net.OpError{Op: op, Net: "netsim", Addr: c.RemoteAddr(), Err: fmt.Errorf("refused: %w", syscall.ECONNREFUSED)}
}

// nudge wakes a waiting reader.
func (c *dialled) nudge() {
	c.packetConn.mu.Lock()
	defer c.packetConn.mu.Unlock()
	c.wake()
}
