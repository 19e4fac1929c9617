// This file carries the plain HTTP that one simulated host passes to another.

package hosttest

import (
	"context"
	"net"
	"sync"
	"syscall"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
)

// Neighbours is the private network of some hosts. Partitions do not affect it. Its zero value is ready for use.
type Neighbours struct {
	hosts sync.Map // maps an IP address to its *Host
	// walled holds each *Host whose firewall refuses the others.
	walled sync.Map
}

// RefuseNeighbours turns a firewall on or off that keeps the other hosts from this one's ports.
func (h *Host) RefuseNeighbours(refuses bool) { h.cfg.Neighbours.walled.Store(h, refuses) }

// dial connects to the HTTP port of another host, which serves the connection with its real proxy.
func (h *Host) dial(_ context.Context, _, address string) (net.Conn, error) {
	if h.cfg.Neighbours == nil {
		return nil, syscall.ENETUNREACH
	}
	other, exists := h.cfg.Neighbours.hosts.Load(privateAddress(address))
	if !exists {
		return nil, syscall.EHOSTUNREACH
	}
	server := other.(*Host).booted().system.server(string(routes.HTTPPort))
	if walled, _ := h.cfg.Neighbours.walled.Load(other); server == nil || walled == true {
		return nil, syscall.ECONNREFUSED
	}
	ours, theirs := net.Pipe()
	context.AfterFunc(h.t.Context(), func() { _ = ours.Close() })
	server.proxy.Serve(&singleListener{theirs}, routes.HTTPPort)
	return ours, nil
}

// singleListener accepts one connection. The server that uses it ends with that connection.
type singleListener struct{ conn net.Conn }

func (l *singleListener) Accept() (net.Conn, error) {
	conn := l.conn
	if conn == nil {
		return nil, net.ErrClosed
	}
	l.conn = nil
	return conn, nil
}

func (*singleListener) Close() error   { return nil }
func (*singleListener) Addr() net.Addr { return &net.TCPAddr{} }
