// Package wayout finds out whether a container can connect to other machines, and names the rule that is missing if it cannot.
//
// No packet leaves the machine. A tunnel device simulates another machine: the container connects to an address behind it, so the
// connection and its answer pass the host's forwarding, firewall and masquerading as real ones do.
package wayout

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"net"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Fault is the reason why a container reaches no other machine.
type Fault int

// These are the reasons why a container cannot make outbound connections. None means that it can, or that this could not be tested.
const (
	None           Fault = iota
	NoIPv6               // The host has only IPv6, and the container only IPv4.
	NotForwarding        // The kernel forwards no packets.
	Dropped              // The firewall drops the connection or its answer.
	NotMasqueraded       // NotMasqueraded means that no NAT rule rewrites the container's private source address.
)

// Finding is the result of a check.
type Finding struct {
	Fault Fault
	// Advice describes the fault and its remedy. It is empty for None.
	Advice string
}

// Container is a running container of a runtime that runs as root.
type Container struct {
	PID    int
	Docker bool
}

// network describes how a container is connected.
type network struct {
	docker bool
	bridge string       // bridge is the host's network interface that acts as the container's gateway.
	subnet netip.Prefix // subnet is the network of the bridge interface.
	uplink string       // uplink is the interface of the host's default route.
}

// These addresses stand for any outside destination in route lookups. They are reserved for
// documentation, so only a default route matches them. No packet is sent to them.
var (
	anyIPv4 = netip.MustParseAddr("203.0.113.1")
	anyIPv6 = netip.MustParseAddr("2001:db8::1")
)

// Checker checks containers. Its zero value is ready for use, and it is safe for concurrent use.
type Checker struct {
	mu     sync.Mutex
	tunnel *tunnel // tunnel stays open between checks, because network managers log each new device.
	// passed is when a container last had a way out, or the host was last without one. It may be nil.
	passed atomic.Pointer[time.Time]
}

const (
	// sharedFor is how long one container's success counts for the others, which pass the same firewall.
	sharedFor = 4 * time.Second
	// ownEvery is how often each container is checked itself.
	ownEvery = time.Minute
)

// Follow returns a function that checks a container repeatedly. While all is well the containers take turns, so that
// their checks cost hardly more than those of one.
func (c *Checker) Follow(container Container) func(context.Context) Finding {
	return c.follow(func(ctx context.Context) Finding { return c.Check(ctx, container) })
}

func (c *Checker) follow(check func(context.Context) Finding) func(context.Context) Finding {
	var ownPassed time.Time
	return func(ctx context.Context) Finding {
		if last := c.passed.Load(); last != nil && time.Since(*last) < sharedFor && time.Since(ownPassed) < ownEvery {
			return Finding{}
		}
		found := check(ctx)
		if ownPassed = time.Now(); found.Fault != None {
			ownPassed = time.Time{}
			c.passed.Store(nil)
		}
		return found
	}
}

// Close removes the tunnel device.
func (c *Checker) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.tunnel.close()
	c.tunnel = nil
}

// Check tests a container's outbound connectivity. It finds no fault if the host itself has no default route, or is not the container's gateway.
func (c *Checker) Check(ctx context.Context, container Container) Finding {
	routes, _ := os.ReadFile("/proc/" + strconv.Itoa(container.PID) + "/net/route") // A container that has exited has no route table.
	gateway := defaultGateway(string(routes))
	n := network{docker: container.Docker}
	var ownAddress netip.Prefix
	if n.bridge, ownAddress = InterfaceOf(gateway); !gateway.IsValid() || ownAddress.Addr() != gateway {
		return Finding{}
	}
	n.subnet = ownAddress.Masked()
	source := SourceFor(anyIPv4)
	onlyIPv6 := !source.IsValid()
	if onlyIPv6 {
		if source = SourceFor(anyIPv6); !source.IsGlobalUnicast() {
			c.passed.Store(new(time.Now())) // No other container of this host can be tested either.
			return Finding{}
		}
		var inside netip.Addr
		if InNetworkOf(container.PID, func() { inside = SourceFor(anyIPv6) }) == nil && !inside.IsGlobalUnicast() {
			return Finding{NoIPv6, n.ipv6Advice()}
		}
	}
	n.uplink, _ = InterfaceOf(source)
	// The test connection always uses IPv4. That is enough, because the usual firewalls treat the forwarding of IPv4 and IPv6 alike.
	switch seen, answered, err := c.probe(container.PID); {
	case err != nil:
		return Finding{}
	case !answered && !isForwarding():
		return Finding{NotForwarding, forwardingAdvice}
	case !answered:
		return readFirewall(ctx).explainDrop(n)
	case n.subnet.Contains(seen) && seen.IsPrivate() && !onlyIPv6:
		return readFirewall(ctx).explainSource(n)
	}
	c.passed.Store(new(time.Now()))
	return Finding{}
}

// probe connects to c.tunnel from the network namespace of process pid. It returns the source address
// that the tunnel saw, and whether the reply got back.
func (c *Checker) probe(pid int) (seen netip.Addr, answered bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.tunnel == nil || !c.tunnel.isRouted() { // A restart of the host's network can remove the tunnel's address.
		c.tunnel.close()
		if c.tunnel, err = openTunnel(); err != nil {
			return seen, false, err
		}
	}
	const attempts = 2 // Try twice, because a packet can get lost while a container's network interface comes up.
	for range attempts {
		if seen, answered, err = c.tunnel.probe(pid); answered || err != nil {
			break
		}
	}
	return seen, answered, err
}

func isForwarding() bool {
	setting, _ := os.ReadFile("/proc/sys/net/ipv4/ip_forward") // If the setting cannot be read, assume that the firewall is the cause.
	return strings.TrimSpace(string(setting)) != "0"
}

// defaultGateway reads /proc/net/route. It returns the zero address if there is no default route.
func defaultGateway(routes string) netip.Addr {
	const destination, gateway, mask, zero = 1, 2, 7, "00000000"
	for line := range strings.Lines(routes) {
		fields := strings.Fields(line)
		if len(fields) <= mask || fields[destination] != zero || fields[mask] != zero {
			continue
		}
		if word, err := hex.DecodeString(fields[gateway]); err == nil && len(word) == 4 {
			binary.NativeEndian.PutUint32(word, binary.BigEndian.Uint32(word)) // The kernel prints the address in the machine's byte order.
			return netip.AddrFrom4([4]byte(word))
		}
	}
	return netip.Addr{}
}

// SourceFor returns the address from which a connection to the given one would come, or the zero address if there is no route.
// It sends no packet.
func SourceFor(address netip.Addr) netip.Addr {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(address, probePort)))
	if err != nil {
		return netip.Addr{}
	}
	defer conn.Close()
	return conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
}

// InterfaceOf finds the network interface whose subnet contains the given address, and returns its name and its
// own address. It prefers an interface that has exactly the given address. The name is "" if there is no match.
func InterfaceOf(address netip.Addr) (name string, own netip.Prefix) {
	for _, a := range addressesLike(address) {
		if a.prefix.Contains(address) && own.Addr() != address {
			name, own = nameOf(a.index), a.prefix
		}
	}
	return name, own
}

// interfaceAddress is an address of the network interface with an index.
type interfaceAddress struct {
	index  uint32
	prefix netip.Prefix
}
