// This file tests the probes of real ports, and the advice for blocked addresses.

package machine

import (
	"context"
	"io"
	"net"
	"net/netip"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/container"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/probe"
)

func TestPingSucceedsOnlyIfAProcessAcceptsTheConnection(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	m, address := new(Machine), l.Addr().String()
	before, _ := container.Arrivals(os.Getpid())
	require.NoError(t, m.Connect(t.Context(), address), "the kernel accepts the connection")
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	require.Error(t, m.Ping(ctx, address))

	go func() { // It exits when the listener is closed.
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			_, _ = io.Copy(io.Discard, conn)
			_ = conn.Close()
		}
	}()
	require.NoError(t, m.Ping(t.Context(), address))
	after, _ := container.Arrivals(os.Getpid())
	require.Greater(t, after, before)
	require.Empty(t, findBlocked(t.Context(), map[string]string{"db": address}, 0))

	require.NoError(t, l.Close())
	err = m.Ping(t.Context(), address)
	require.Error(t, err)
	require.NotErrorIs(t, err, probe.ErrNotClosed)
	require.Empty(t, findBlocked(t.Context(), map[string]string{"db": address}, 0), "a stopped database is not a firewall")
}

func TestAdviceForABlockedAddressNamesTheFirewallRule(t *testing.T) {
	timeout := os.ErrDeadlineExceeded
	for want, a := range map[string]attempt{
		"ufw allow in on podman0 to any port 5432 proto tcp":  {inContainer: true, fromInside: timeout, local: true},
		"ufw route allow in on podman0":                       {inContainer: true, fromInside: syscall.ECONNREFUSED},
		"ufw allow from THIS-HOST to any port 5432 proto tcp": {fromHost: syscall.EHOSTUNREACH},
		"on the interface lo":                                 {inContainer: true, fromInside: timeout, fromHost: timeout, local: true},
	} {
		a.name, a.address, a.bridge = "db", netip.MustParseAddrPort("10.0.0.1:5432"), "podman0"
		require.Regexp(t, `^a firewall may be in the way: uses.db \(10.0.0.1:5432\).*`+want+"$", a.problem())
	}
	for _, address := range []string{"198.18.0.1:5432", "198.18.0.1:6379"} {
		a := attempt{address: netip.MustParseAddrPort(address), bridge: "podman0", inContainer: true, fromInside: timeout, local: true}
		require.Regexp(t, ": sudo ufw allow in on podman0 to 198.18.0.1 proto tcp$", a.problem(), "one rule covers all private ports")
	}
	require.Empty(t, attempt{inContainer: true, fromInside: timeout, fromHost: syscall.ECONNREFUSED}.problem())
}
