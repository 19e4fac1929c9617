// This file tests the addresses of the environments that a command uses from the command's own network, and names the firewall
// rule that a blocked connection needs.

package machine

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	// usesDelay lets a container start before the first test.
	usesDelay = 250 * time.Millisecond
	// usesTimeout allows for one lost packet.
	usesTimeout = 2 * time.Second
	// usesInterval is long, because databases log each connection that ends without a login.
	usesInterval, blockedInterval = time.Minute, 5 * time.Second
)

// attempt is the result of connecting to a used environment.
type attempt struct {
	name        string
	address     netip.AddrPort
	fromHost    error
	inContainer bool
	fromInside  error  // fromInside is the result in the container's network.
	local       bool   // local reports that the address is one of this host's.
	bridge      string // bridge is the host's interface that leads to the container.
}

// problem names the rule that the connection needs. It returns "" if the connection works, or if the host's own is refused: then
// nothing listens there, which the used environment reports itself.
func (a attempt) problem() string {
	port, prefix := a.address.Port(), fmt.Sprintf("%s: uses.%s (%s)", wire.Blocked, a.name, a.address)
	switch {
	case a.inContainer && a.fromInside == nil, !a.inContainer && a.fromHost == nil, errors.Is(a.fromHost, syscall.ECONNREFUSED):
		return ""
	case a.fromHost != nil && a.local:
		return fmt.Sprintf("%s does not answer on this host itself; allow connections on the interface lo", prefix)
	case a.fromHost != nil:
		return fmt.Sprintf("%s does not answer this host; if that machine is running, allow the port there, with ufw: "+
			"ufw allow from THIS-HOST to any port %d proto tcp", prefix, port)
	case a.local:
		return fmt.Sprintf("%s answers this host, but not its containers; allow that, with ufw: ufw allow in on %s to any port %d proto tcp",
			prefix, a.bridge, port)
	}
	return fmt.Sprintf("%s answers this host, but not its containers; allow forwarding, with ufw: ufw route allow in on %s", prefix, a.bridge)
}

// checkUses tests a command's addresses until ctx ends, and reports each result. name is its container, or "".
func (m *Machine) checkUses(ctx context.Context, uses map[string]string, name string, report func(problem string)) {
	pid := 0
	for pause := usesDelay; backoff.Sleep(ctx, pause) == nil; {
		if name != "" && pid == 0 {
			if r, err := m.containers.runtime(); err == nil {
				pid = r.PID(ctx, name)
			}
			if pause = min(2*pause, blockedInterval); pid == 0 {
				continue
			}
		}
		problem := findBlocked(ctx, uses, pid)
		if ctx.Err() != nil {
			return
		}
		report(problem)
		if pause = usesInterval; problem != "" {
			pause = blockedInterval
		}
	}
}

// findBlocked returns the problem of the first address that is blocked, or "". pid is a process of the container, or 0.
func findBlocked(ctx context.Context, uses map[string]string, pid int) string {
	for _, name := range slices.Sorted(maps.Keys(uses)) {
		address, err := netip.ParseAddrPort(uses[name])
		if err != nil {
			continue
		}
		a := attempt{name: name, address: address}
		if pid != 0 {
			var source netip.Addr
			// Only root can enter the container's network. Without root, its connections leave from the host's network anyway.
			a.inContainer = inNetworkOf(pid, func() { a.fromInside, source = tryConnect(ctx, address), sourceFor(address) }) == nil
			a.bridge, _ = interfaceOf(source)
		}
		if a.inContainer && a.fromInside == nil {
			continue
		}
		a.fromHost = tryConnect(ctx, address)
		_, a.local = interfaceOf(address.Addr())
		if a.inContainer && a.fromHost == nil { // The port may have opened between the two attempts.
			_ = inNetworkOf(pid, func() { a.fromInside = tryConnect(ctx, address) }) // If the container has exited, ctx ends too.
		}
		if problem := a.problem(); problem != "" {
			return problem
		}
	}
	return ""
}

// tryConnect creates its socket on the calling thread, because the address needs no lookup.
func tryConnect(ctx context.Context, address netip.AddrPort) error {
	conn, err := (&net.Dialer{Timeout: usesTimeout}).DialContext(ctx, "tcp", address.String())
	if err == nil {
		_ = conn.Close()
	}
	return err
}

// sourceFor returns the address from which a connection to the given one would come. It sends no packet.
func sourceFor(address netip.AddrPort) netip.Addr {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(address))
	if err != nil {
		return netip.Addr{}
	}
	defer conn.Close()
	return conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
}

// interfaceOf returns the host's interface in whose network an address lies, and whether the address is the host's own.
func interfaceOf(address netip.Addr) (name string, own bool) {
	name = "BRIDGE"
	interfaces, _ := net.Interfaces() // The placeholder still explains the rule.
	for _, i := range interfaces {
		networks, _ := i.Addrs()
		for _, network := range networks {
			if prefix, err := netip.ParsePrefix(network.String()); err == nil && prefix.Contains(address) {
				name, own = i.Name, own || prefix.Addr() == address
			}
		}
	}
	return name, own
}
