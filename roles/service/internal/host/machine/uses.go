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
	"strings"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/wayout"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

const (
	// usesTimeout is the timeout for a test connection to an environment under `uses`. It allows for one lost packet.
	usesTimeout = 2 * time.Second
	// usesInterval is the time between connectivity checks of a used environment while it is reachable. It
	// is long, because a database logs every connection that closes without logging in.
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

// problem describes the firewall rule that this connection needs, or returns "" if the connection works. It also returns "" if the
// host gets "connection refused". In that case the target is not listening, and the target's own environment reports the problem.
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
	case a.local && a.address.Addr().String() == model.LocalAddress:
		return fmt.Sprintf("%s answers this host, but not its containers; allow them port %d and all other private ports, "+
			"with ufw: sudo ufw allow in on %s to %s proto tcp", prefix, port, a.bridge, model.LocalAddress)
	case a.local: // Other servers, such as etcd, may trust whoever reaches this address.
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

// findBlocked tests the connections to all addresses in `uses` at once. It describes the problem with each
// blocked address, or returns "". `pid` identifies a process in the service's container, or is 0.
func findBlocked(ctx context.Context, uses map[string]string, pid int) string {
	problems := make([]string, len(uses))
	var attempts tasks.Children
	for i, name := range slices.Sorted(maps.Keys(uses)) {
		if address, err := netip.ParseAddrPort(uses[name]); err == nil {
			attempts.Go(func() { problems[i] = tryUse(ctx, name, address, pid).problem() })
		}
	}
	attempts.Wait()
	return strings.Join(slices.DeleteFunc(problems, func(problem string) bool { return problem == "" }), "; ")
}

func tryUse(ctx context.Context, name string, address netip.AddrPort, pid int) attempt {
	a := attempt{name: name, address: address}
	if pid != 0 {
		var source netip.Addr
		// Only root can enter the container's network namespace. A rootless container does not need this
		// check, because its connections come from the host's network.
		a.inContainer = wayout.InNetworkOf(pid, func() { a.fromInside, source = tryConnect(ctx, address), wayout.SourceFor(address.Addr()) }) == nil
		bridge, _ := wayout.InterfaceOf(source)
		a.bridge = cmp.Or(bridge, "BRIDGE")
	}
	if a.inContainer && a.fromInside == nil {
		return a
	}
	a.fromHost = tryConnect(ctx, address)
	_, own := wayout.InterfaceOf(address.Addr())
	a.local = own.Addr() == address.Addr()
	// The host could connect, so retry from the container. The port may have opened just after the container's first attempt.
	if a.inContainer && a.fromHost == nil {
		// The error is ignored, because ctx is cancelled too if the container has exited.
		_ = wayout.InNetworkOf(pid, func() { a.fromInside = tryConnect(ctx, address) })
	}
	return a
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
