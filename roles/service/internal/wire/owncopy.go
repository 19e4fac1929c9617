// This file resolves the address of a dependency (see `uses`) that runs on several hosts. Each process connects to the dependency on its own
// host. The address is therefore stored as private:PORT, and the keeper substitutes the host's private IP address when it starts the process.

package wire

import (
	"fmt"
	"maps"
	"net"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// OwnCopyAddress returns a placeholder address for the given port on the process's own host.
// ResolveOwnCopies later fills in that host's private IP address.
func OwnCopyAddress(port string) string { return net.JoinHostPort(model.PrivateAddress, port) }

// IsOwnCopy reports whether an address is an OwnCopyAddress.
func IsOwnCopy(address string) bool { return model.ListensPrivately(address) }

// ResolveOwnCopies inserts the host's private IP address into the addresses of dependencies that run on the
// same host (see OwnCopyAddress). It fails if the revision has such a dependency and privateIP is empty.
func ResolveOwnCopies(r model.Revision, privateIP string) (model.Revision, error) {
	r.Addresses = maps.Clone(r.Addresses)
	for name, address := range r.Addresses {
		if !IsOwnCopy(address) {
			continue
		}
		if privateIP == "" {
			return r, fmt.Errorf("uses.%s: this host has no private address; start its keeper with --private-address", name)
		}
		_, port, _ := net.SplitHostPort(address) // OwnCopyAddress built the address, so it is valid.
		r.Addresses[name] = net.JoinHostPort(privateIP, port)
	}
	return r, nil
}
