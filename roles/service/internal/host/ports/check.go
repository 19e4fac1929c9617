// Finding out whether a public port can be opened, before anything is stopped for it.

package ports

import (
	"net"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// Check returns the error that Open would return once the environment has closed its other ports. It leaves no port open.
func (s *Set) Check(listen string) error {
	address := s.address(listen)
	if _, open := s.open[portKey{listen, address}]; open {
		return nil
	}
	for own := range s.open {
		if host, _, err := net.SplitHostPort(address); err == nil && wire.PortsClash(own.address, address) {
			address = net.JoinHostPort(host, "0") // the environment holds the port itself, so only the IP address is in doubt
		}
	}
	p, err := s.listen(address)
	if err == nil {
		p.Close()
	}
	return err
}
