// This file runs the real proxy of a simulated host in a goroutine. It exchanges the real messages with the keeper, through pipes.

package hosttest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/front"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/ports"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

func (m *machine) Listen(name, address string) (ports.Port, error) {
	p, err := m.front.Listen(routes.PortName(name), address)
	if err != nil {
		return nil, err
	}
	return p, nil
}

// system implements front.System.
type system struct {
	files     string
	transport http.RoundTripper
	host      *Host

	mu        sync.Mutex
	lastFD    int
	addresses map[int]string // the listening address of each file descriptor
	servers   []*server
}

func (s *system) Listen(address string) (fd int, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, taken := range s.addresses {
		if taken == address {
			return 0, fmt.Errorf("listen tcp %s: %w", address, syscall.EADDRINUSE)
		}
	}
	s.lastFD++
	s.addresses[s.lastFD] = address
	return s.lastFD, nil
}

func (s *system) StopListening(fd int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.addresses, fd)
}

func (s *system) StartProxy() (front.Process, error) {
	if err := os.MkdirAll(s.files, 0o755); err != nil {
		return nil, err
	}
	files, err := os.OpenRoot(s.files)
	if err != nil {
		return nil, err
	}
	theirOrders, orders := io.Pipe()
	events, theirEvents := io.Pipe()
	p := proxy.New(proxy.Config{
		Files: files, SecurePort: wire.UsualPorts().HTTPS, Transport: s.transport, Dial: s.host.dial,
	})
	open := func(port routes.PortName) (proxy.Server, error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		opened := &server{system: s, port: port, proxy: p, handler: p.Handler(port)}
		s.servers = append(s.servers, opened)
		return opened, nil
	}
	session, exited := &proxy.Session{Proxy: p, Orders: theirOrders, Events: theirEvents, Open: open}, make(chan error, 1)
	go func() { exited <- errors.Join(session.Run(), theirOrders.Close(), theirEvents.Close(), files.Close()) }()
	return proxyProcess{orders, events, exited}, nil
}

// server returns the server of a port, or nil if the proxy does not serve that port.
func (s *system) server(port string) *server {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, open := range s.servers {
		if string(open.port) == port {
			return open
		}
	}
	return nil
}

// server implements proxy.Server. Tests call its handler, so its only connections are those of other hosts.
type server struct {
	system  *system
	port    routes.PortName
	proxy   *proxy.Proxy
	handler http.Handler
}

func (s *server) Close() {
	s.system.mu.Lock()
	defer s.system.mu.Unlock()
	s.system.servers = slices.DeleteFunc(s.system.servers, func(other *server) bool { return other == s })
}

func (*server) Drain(context.Context, time.Duration) {}

// proxyProcess implements front.Process.
type proxyProcess struct {
	orders *io.PipeWriter
	events *io.PipeReader
	exited <-chan error
}

func (p proxyProcess) Send(order []byte, _ []int)        { _, _ = p.orders.Write(order) }
func (p proxyProcess) Receive(event []byte) (int, error) { return p.events.Read(event) }
func (p proxyProcess) CloseOrders()                      { _ = p.orders.Close() }
func (p proxyProcess) Kill()                             { _, _ = p.orders.Close(), p.events.Close() }
func (p proxyProcess) Wait() string                      { return fmt.Sprint(<-p.exited) }
