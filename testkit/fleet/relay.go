// This file implements the UDP relay in front of every daemon, which lets a test create network partitions without root.

package fleet

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
)

// maxDatagram is larger than any QUIC datagram on loopback.
const maxDatagram = 64 << 10

// Relay forwards UDP datagrams between a fleet's daemons, agents and hosts, which it calls parties. It drops datagrams that cross a partition.
// It identifies a party by its socket address. An unregistered sender, such as an agent, gets the name passed to Serve as `unknown`.
type Relay struct {
	mu      sync.Mutex
	names   map[netip.AddrPort]string // maps a party's own socket address to its name
	dials   map[netip.AddrPort]func(network, addr string) (net.Conn, error)
	cut     map[link]bool
	dropped map[link]uint64
	closed  bool
	conns   []net.Conn
	wg      sync.WaitGroup
}

// link identifies the one-way traffic from one named sender to one receiver.
type link struct{ from, to string }

// NewRelay returns a relay that serves nothing yet.
func NewRelay() *Relay {
	return &Relay{names: map[netip.AddrPort]string{}, dials: map[netip.AddrPort]func(network, addr string) (net.Conn, error){}, cut: map[link]bool{}, dropped: map[link]uint64{}}
}

// Announce tells the relay that packets from addr belong to the process named by party.
func (r *Relay) Announce(addr netip.AddrPort, party string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.names[addr] = party
}

// Enter makes the relay use dial to reach the socket at the address "back". It is needed for a socket in another network namespace.
func (r *Relay) Enter(back netip.AddrPort, dial func(network, addr string) (net.Conn, error)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.dials[back] = dial
}

func (r *Relay) dialer(back netip.AddrPort) func(network, addr string) (net.Conn, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if dial := r.dials[back]; dial != nil {
		return dial
	}
	return net.Dial
}

// Serve forwards datagrams that arrive at "front" to "back", and passes the replies back to their senders. "party" names
// the process that listens at "back". "unknown" is the name that the relay uses for senders that it cannot identify.
func (r *Relay) Serve(front netip.AddrPort, party string, back netip.AddrPort, unknown string) error {
	_, err := r.serve(front, party, back, unknown)
	return err
}

// ServeAlone is like Serve, but opens a free port that only one sender uses.
func (r *Relay) ServeAlone(party string, back netip.AddrPort, sender string) (netip.AddrPort, error) {
	return r.serve(netip.AddrPortFrom(loopback, 0), party, back, sender)
}

func (r *Relay) serve(front netip.AddrPort, party string, back netip.AddrPort, unknown string) (netip.AddrPort, error) {
	conn, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(front))
	if err != nil {
		return front, fmt.Errorf("relay for %s: %w", party, err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return front, errors.Join(net.ErrClosed, conn.Close())
	}
	r.conns = append(r.conns, conn)
	r.wg.Add(1)
	go r.forward(conn, party, back, unknown)
	return conn.LocalAddr().(*net.UDPAddr).AddrPort(), nil
}

// forward relays the datagrams that arrive at one listening port. Each sender gets its own upstream socket, so that replies can be routed back to it.
func (r *Relay) forward(front *net.UDPConn, party string, back netip.AddrPort, unknown string) {
	defer r.wg.Done()
	upstream := map[netip.AddrPort]net.Conn{}
	buf := make([]byte, maxDatagram)
	for {
		n, from, err := front.ReadFromUDPAddrPort(buf)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			continue // Ignore the error, which comes from an ICMP reply to an earlier datagram. The socket still works.
		}
		from = netip.AddrPortFrom(from.Addr().Unmap(), from.Port())
		sender := r.nameOf(from, unknown)
		up := upstream[from]
		if up == nil {
			up, err = r.dialer(back)("udp", back.String())
			if err != nil || !r.adopt(up) {
				continue
			}
			upstream[from] = up
			r.wg.Add(1)
			go r.answer(up, front, from, party, sender)
		}
		if r.passes(link{sender, party}) {
			_, _ = up.Write(buf[:n]) // The error is ignored. If the recipient is dead, the sender just gets no reply, as on a real network.
		}
	}
}

// answer relays replies. It reads datagrams from the upstream connection, and forwards them to the sender of the original request.
func (r *Relay) answer(up net.Conn, front *net.UDPConn, to netip.AddrPort, party, sender string) {
	defer r.wg.Done()
	buf := make([]byte, maxDatagram)
	for {
		n, err := up.Read(buf)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			continue
		}
		if r.passes(link{party, sender}) {
			_, _ = front.WriteToUDPAddrPort(buf[:n], to)
		}
	}
}

func (r *Relay) nameOf(addr netip.AddrPort, unknown string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if n, ok := r.names[addr]; ok {
		return n
	}
	return unknown
}

func (r *Relay) adopt(c net.Conn) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		_ = c.Close()
		return false
	}
	r.conns = append(r.conns, c)
	return true
}

func (r *Relay) passes(l link) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.cut[l] {
		r.dropped[l]++
		return false
	}
	return true
}

// Cut drops all datagrams between a and b, in both directions.
func (r *Relay) Cut(a, b string) { r.set(true, link{a, b}, link{b, a}) }

// CutOneWay drops the datagrams in one direction, from the first party to the second.
func (r *Relay) CutOneWay(from, to string) { r.set(true, link{from, to}) }

// Heal restores both directions between two parties.
func (r *Relay) Heal(a, b string) { r.set(false, link{a, b}, link{b, a}) }

// cutBetween reports whether traffic between a and b is dropped in either direction.
func (r *Relay) cutBetween(a, b string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.cut[link{a, b}] || r.cut[link{b, a}]
}

// HealAll restores every link.
func (r *Relay) HealAll() {
	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.cut)
}

func (r *Relay) set(cut bool, links ...link) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, l := range links {
		if cut {
			r.cut[l] = true
		} else {
			delete(r.cut, l)
		}
	}
}

// Dropped counts the datagrams dropped by partitions, so that a test can prove that its fault happened.
func (r *Relay) Dropped() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	var n uint64
	for _, d := range r.dropped {
		n += d
	}
	return n
}

// Close ends all forwarding and returns after its goroutines ended.
func (r *Relay) Close() error {
	r.mu.Lock()
	r.closed = true
	var errs []error
	for _, c := range r.conns {
		errs = append(errs, c.Close())
	}
	r.mu.Unlock()
	r.wg.Wait()
	return errors.Join(errs...)
}
