// This file checks, from a command's own network namespace, that the command can connect to the environments that it uses.
// For a blocked connection it names the firewall rule to add.

package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/wayout"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	// usesTimeout is the timeout for a test connection to an environment under `uses`. It allows for one lost packet.
	usesTimeout = 2 * time.Second
	// usesInterval is the time between test connections while they succeed. It is long, because databases
	// log each connection that ends without a login.
	usesInterval, blockedInterval = time.Minute, 5 * time.Second
)

// attempt is the result of trying to connect to an environment that this one depends on.
type attempt struct {
	name        string
	address     netip.AddrPort
	fromHost    error
	inContainer bool
	fromInside  error  // fromInside is the result of connecting from the container's network namespace.
	local       bool   // local reports that the address is one of this host's.
	bridge      string // bridge is the host's interface that leads to the container.
}

// problem describes the firewall rule that is missing for this connection, or returns "" if the connection works. It also returns ""
// if the host itself gets "connection refused". That means the target is not listening, which the target environment reports itself.
func (a attempt) problem() string {
	port, prefix := a.address.Port(), fmt.Sprintf("%s: uses.%s (%s)", wire.Blocked, a.name, a.address)
	switch {
	case a.inContainer && a.fromInside == nil, !a.inContainer && a.fromHost == nil, errors.Is(a.fromHost, syscall.ECONNREFUSED):
		return ""
	case a.fromHost != nil && a.local:
		return fmt.Sprintf("%s does not answer on this host itself; allow connections on the interface lo", prefix)
	case a.fromHost != nil:
		return fmt.Sprintf("%s does not answer this host; if that machine is running, allow the port there, with ufw: "+
			"sudo ufw allow from THIS-HOST to any port %d proto tcp", prefix, port)
	case a.local:
		return fmt.Sprintf("%s answers this host, but not its containers; allow that, with ufw: sudo ufw allow in on %s to any port %d proto tcp",
			prefix, a.bridge, port)
	}
	return fmt.Sprintf("%s answers this host, but not its containers; allow forwarding, with ufw: sudo ufw route allow in on %s", prefix, a.bridge)
}

// checkUses tests connections to the environments that a command uses, and reports each result, until ctx is cancelled. pid is a process of the command's
// container, or 0.
func checkUses(ctx context.Context, uses map[string]string, pid int, report func(problem string)) {
	for pause := time.Duration(0); backoff.Sleep(ctx, pause) == nil; {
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
			// Only root can enter the container's network namespace. That is no loss for a rootless container,
			// whose connections come from the host's network anyway.
			a.inContainer = wayout.InNetworkOf(pid, func() { a.fromInside, source = tryConnect(ctx, address), wayout.SourceFor(address.Addr()) }) == nil
			bridge, _ := wayout.InterfaceOf(source)
			a.bridge = cmp.Or(bridge, "BRIDGE")
		}
		if a.inContainer && a.fromInside == nil {
			continue
		}
		a.fromHost = tryConnect(ctx, address)
		_, own := wayout.InterfaceOf(address.Addr())
		a.local = own.Addr() == address.Addr()
		if a.inContainer && a.fromHost == nil { // Try again from inside the container, because the port may have opened between the two attempts.
			// The error is ignored, because ctx is cancelled too if the container has exited.
			_ = wayout.InNetworkOf(pid, func() { a.fromInside = tryConnect(ctx, address) })
		}
		if problem := a.problem(); problem != "" {
			return problem
		}
	}
	return ""
}

// tryConnect tries to connect to an address.
// The address needs no DNS lookup, so the socket is created on the calling thread, in that thread's network namespace.
func tryConnect(ctx context.Context, address netip.AddrPort) error {
	conn, err := (&net.Dialer{Timeout: usesTimeout}).DialContext(ctx, "tcp", address.String())
	if err == nil {
		_ = conn.Close()
	}
	return err
}
