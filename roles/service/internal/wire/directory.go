// This file defines the table by which a host passes the visitors of a site that it does not run to another host.

package wire

import (
	"encoding/base64"
	"net/netip"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Directory tells one host where the sites run that it does not run itself. It holds no secret.
type Directory struct {
	// Hosts lists the other hosts that may pass visitors on, or receive them.
	Hosts []RelayHost  `json:"hosts,omitempty"`
	Sites []RemoteSite `json:"sites,omitempty"`
	// Open tells the host to open its HTTP port even if it has no domain of its own.
	Open bool `json:"open,omitempty"`
}

// RelayHost is another host of the fleet.
type RelayHost struct {
	Name string `json:"name"`
	// Key is the host's public X25519 key. Two hosts derive from their keys the secret that signs a visitor's address.
	Key []byte `json:"key"`
	// Address is where the host serves its domains to the other hosts. It is invalid if they cannot reach it.
	Address netip.Addr `json:"address,omitzero"`
	Ports   Ports      `json:"ports"`
	// Stopping is true during the host's planned stop, which will cut the connections that it has passed on.
	Stopping bool `json:"stopping,omitempty"`
}

// RemoteSite is an environment with domains that runs on other hosts.
type RemoteSite struct {
	Names  []string `json:"names"`
	Secure bool     `json:"secure,omitempty"` // the names need the HTTPS port
	// Serving names the hosts whose copy is known to work. Spare names the others, which are tried after them.
	Serving []string `json:"serving,omitempty"`
	Spare   []string `json:"spare,omitempty"`
}

const (
	relayKeyPrefix     = "relay-key="
	relayAddressPrefix = "relay-address="
	// RelayKeySize is the length of a public or private X25519 key in bytes.
	RelayKeySize = 32
)

// RelayKey encodes a keeper's public key as a Capability. Only a keeper that reports one gets a Directory, or appears
// in one.
func RelayKey(public []byte) Capability {
	return Capability(relayKeyPrefix + base64.RawStdEncoding.EncodeToString(public))
}

// RelayAddress encodes RelayHost.Address as a Capability.
func RelayAddress(ip netip.Addr) Capability { return Capability(relayAddressPrefix + ip.String()) }

// RelayHostOf returns a host's entry in a Directory. It reports false if the keeper cannot pass visitors on.
func RelayHostOf(h model.Host) (RelayHost, bool) {
	entry := RelayHost{Name: h.Name, Ports: PortsOf(h), Stopping: h.Stopping}
	for _, c := range h.Capabilities { // A value that cannot be decoded counts as missing.
		if text, found := strings.CutPrefix(c, relayKeyPrefix); found {
			entry.Key, _ = base64.RawStdEncoding.DecodeString(text)
		}
		if text, found := strings.CutPrefix(c, relayAddressPrefix); found {
			entry.Address, _ = netip.ParseAddr(text)
		}
	}
	return entry, len(entry.Key) == RelayKeySize
}
