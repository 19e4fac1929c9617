// This file checks that the hosts to which this one passes visitors accept its connections.

package domains

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	reachEvery   = 15 * time.Second
	reachTimeout = 3 * time.Second
)

// Dialer opens a TCP connection.
type Dialer func(ctx context.Context, network, address string) (net.Conn, error)

// WatchReach connects to the hosts of the other sites until ctx is done. After each round it reports the ports that
// have failed in that round and in the one before.
func (d *Directory) WatchReach(ctx context.Context, dial Dialer, report func([]wire.HostPort)) {
	var before []wire.HostPort
	for backoff.Sleep(ctx, reachEvery) == nil {
		failed := unreached(ctx, dial, d.targets())
		var lasting []wire.HostPort
		for _, port := range failed {
			if slices.Contains(before, port) {
				lasting = append(lasting, port)
			}
		}
		report(lasting)
		before = failed
	}
}

// targets lists the ports to which this host passes visitors. It leaves out hosts whose copy does not work, because
// those may have closed their ports.
func (d *Directory) targets() []wire.HostPort {
	d.mu.Lock()
	directory := d.relay.Directory
	d.mu.Unlock()
	if len(d.listeners.Proxy.RelayPorts()) == 0 {
		return nil
	}
	secure := map[string]bool{}
	for _, site := range directory.Sites {
		for _, host := range site.Serving {
			secure[host] = secure[host] || site.Secure
		}
	}
	var all []wire.HostPort
	for _, h := range directory.Hosts {
		needsHTTPS, serves := secure[h.Name]
		add := func(port int) {
			all = append(all, wire.HostPort{Host: h.Name, Address: netip.AddrPortFrom(h.Address, uint16(port))})
		}
		if serves {
			add(h.Ports.HTTP)
		}
		if needsHTTPS {
			add(h.Ports.HTTPS)
		}
	}
	return all
}

// unreached tries all ports at once, and returns those that accept no connection.
func unreached(ctx context.Context, dial Dialer, ports []wire.HostPort) (failed []wire.HostPort) {
	ctx, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()
	accepts := make([]bool, len(ports))
	var attempts sync.WaitGroup
	for i, port := range ports {
		attempts.Go(func() {
			if conn, err := dial(ctx, "tcp", port.Address.String()); err == nil {
				accepts[i] = true
				_ = conn.Close() // Nothing was sent.
			}
		})
	}
	attempts.Wait()
	for i, port := range ports {
		if !accepts[i] {
			failed = append(failed, port)
		}
	}
	return failed
}
