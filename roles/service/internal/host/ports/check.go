// This file finds out whether a public port can be opened, before anything is stopped for it.

package ports

import (
	"fmt"
	"net"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// Check tests whether Open could listen on an address, assuming that the environment has closed its other ports. It leaves no port open.
func (s *Set) Check(listen string) error {
	address := s.address(listen)
	if _, open := s.open[portKey{listen, address}]; open {
		return nil
	}
	if other, taken := s.reservedByOther(address); taken {
		return fmt.Errorf("%s is starting, and will listen on %s", other, address)
	}
	for own := range s.open {
		if host, _, err := net.SplitHostPort(address); err == nil && wire.PortsClash(own.address, address) {
			address = net.JoinHostPort(host, "0") // The environment itself already listens on this port, so check only that the IP address can be bound.
		}
	}
	p, err := s.listen(address)
	if err == nil {
		p.Close()
	}
	return err
}

// Reserve reserves a port that this environment will open once its service answers. Set.Check then
// refuses the port to other environments. An empty address removes the reservation. While an environment
// is moving to another port, it cannot reserve its old one, so that two environments can swap ports.
func (s *Set) Reserve(listen string) {
	s.host.mu.Lock()
	defer s.host.mu.Unlock()
	s.reserved = ""
	if s.move == nil || s.move.To == listen {
		s.reserved = s.address(listen)
	}
}

func (s *Set) reservedByOther(address string) (environment string, found bool) {
	s.host.mu.Lock()
	defer s.host.mu.Unlock()
	for other := range s.host.awaited {
		if other != s && wire.PortsClash(other.reserved, address) {
			return other.environment, true
		}
	}
	return "", false
}
