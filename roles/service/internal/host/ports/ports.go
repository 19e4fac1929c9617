// Package ports opens the public ports of environments, and lets one environment take over a port from another.
package ports

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Network opens public ports.
type Network interface {
	// Listen opens an environment's own port, or a port that is shared by the domains on this host.
	Listen(environment, address string) (Port, error)
}

// Port is an open public port.
type Port interface {
	// Close frees the address. Open connections continue.
	Close()
	// Drain closes each connection once it is idle, and closes all remaining ones when ctx is done.
	Drain(ctx context.Context)
}

// Host is what the environments of one host share. It is safe for concurrent use.
type Host struct {
	Network Network
	Bind    string // the IP address to use for a `listen` setting that has none

	mu      sync.Mutex
	private atomic.Pointer[[]string] // the host's private IP addresses, the current one first
	awaited map[*Set]string          // the address on which each Set of ports is waiting to listen, or ""
}

// SetPrivate sets the host's private IP addresses, with the current one first. Ports stay open on the older addresses
// too, because running processes may still use them. The change takes effect at the next call of [Set.Open].
func (h *Host) SetPrivate(addresses []string) { h.private.Store(&addresses) }

// Private returns the host's private addresses, as set by SetPrivate. The caller must not modify the slice.
func (h *Host) Private() []string {
	if addresses := h.private.Load(); addresses != nil {
		return *addresses
	}
	return nil
}

// Set is the open ports of one environment. Only the environment's loop calls its methods.
type Set struct {
	host        *Host
	environment string
	loop        *eventloop.Loop
	open        map[portKey]openPort
	move        *Move
	reserved    string // the address that Reserve has set; host.mu guards it
}

// portKey pairs a `listen` setting with one of the addresses to which it expands.
type portKey struct{ listen, address string }

type openPort struct {
	Port
	drain time.Duration
}

// Move describes a pending change of an environment's `listen` address. To is the address of the new instance.
type Move struct {
	To      string
	Blocked bool // true if the port in To was found to be in use
}

// NewSet returns a set without open ports, which the caller must close.
func (h *Host) NewSet(environment string, loop *eventloop.Loop) *Set {
	s := &Set{host: h, environment: environment, loop: loop, open: map[portKey]openPort{}}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.awaited == nil {
		h.awaited = map[*Set]string{}
	}
	h.awaited[s] = ""
	return s
}

// Retain keeps the environment's needed ports open, and closes the rest. It also closes a needed port
// that must be handed over to another environment. The parameter "move" may be nil.
func (s *Set) Retain(needed map[string]bool, move *Move) {
	s.move = move
	s.announce()
	for key, p := range s.open {
		if !needed[key.listen] || s.mustYield(key.listen) {
			delete(s.open, key)
			p.Close()
			s.loop.Go(func() {
				ctx, cancel := context.WithTimeout(context.Background(), p.drain)
				defer cancel()
				p.Drain(ctx)
			})
		}
	}
}

// Open starts listening on a port, unless it is already open. drain is how long connections may continue after the port is closed.
func (s *Set) Open(listen string, drain time.Duration) error {
	if host, port, _ := net.SplitHostPort(listen); host == model.PrivateAddress && len(s.host.Private()) > 1 {
		for _, former := range s.host.Private()[1:] {
			_ = s.openAt(portKey{listen, net.JoinHostPort(former, port)}, drain) // The error is ignored, because the machine may no longer have that address.
		}
	}
	return s.openAt(portKey{listen, s.address(listen)}, drain)
}

func (s *Set) openAt(key portKey, drain time.Duration) error {
	if _, open := s.open[key]; open {
		return nil
	}
	if s.mustYield(key.listen) {
		return errors.New("the port belongs to another environment now")
	}
	p, err := s.listen(key.address)
	if err == nil {
		s.open[key] = openPort{Port: p, drain: drain}
	}
	return err
}

// Close closes all ports.
func (s *Set) Close() {
	s.Retain(nil, nil)
	s.host.mu.Lock()
	defer s.host.mu.Unlock()
	delete(s.host.awaited, s)
}

// announce tells the other environments which port this environment is waiting for.
func (s *Set) announce() {
	address := ""
	if s.move != nil && s.move.Blocked {
		address = s.address(s.move.To)
	}
	s.host.mu.Lock()
	defer s.host.mu.Unlock()
	if address != "" && s.host.awaited[s] != address {
		for other := range s.host.awaited {
			other.loop.Wake()
		}
	}
	s.host.awaited[s] = address
}

// mustYield reports whether this environment must give up a port now. That is the case if it is moving to another port, and
// another environment is waiting for this one. Otherwise two environments that swap ports would wait for each other forever.
func (s *Set) mustYield(listen string) bool {
	if s.move == nil || s.move.To == listen {
		return false
	}
	s.host.mu.Lock()
	defer s.host.mu.Unlock()
	for other, address := range s.host.awaited {
		if other != s && wire.PortsClash(address, s.address(listen)) {
			return true
		}
	}
	return false
}

func (s *Set) address(listen string) string {
	switch host, port, err := net.SplitHostPort(listen); {
	case err == nil && host == "":
		return net.JoinHostPort(s.host.Bind, port)
	case host == model.PrivateAddress && len(s.host.Private()) > 0:
		return net.JoinHostPort(s.host.Private()[0], port)
	}
	return listen
}

func (s *Set) listen(address string) (Port, error) {
	if model.ListensPrivately(address) { // "private" is neither a DNS name nor a wildcard address
		return nil, errors.New("this host has no private address; start its keeper with --private-address")
	}
	return s.host.Network.Listen(s.environment, address)
}
