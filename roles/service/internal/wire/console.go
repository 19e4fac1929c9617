// This file defines how hosts learn to serve the console's public name.

package wire

import "github.com/forgeyard/forgeyard/roles/service/model"

// ConsoleSite is the pseudo environment name under which hosts serve the console's public domain. No real environment
// can have this name. An Order for it has only Domains, and goes only to keepers with the capability CanConsole.
const ConsoleSite = "_fleet/console"

// ValidSite reports whether name is an environment's name or ConsoleSite. Such a name is safe as part of a path.
func ValidSite(name string) bool { return name == ConsoleSite || model.CheckName(name) == nil }

// Daemon tells a proxy how to reach the API of one daemon.
type Daemon struct {
	Node string `json:"node"`
	// Addresses lists the TCP addresses of the daemon's API. A loopback address is usable only by a proxy on the daemon's own machine.
	Addresses []string `json:"addresses"`
	// Authorities holds the PEM-encoded CA certificates that verify the daemon's certificate. If it is
	// empty, the daemon speaks plain HTTP on loopback.
	Authorities string `json:"authorities,omitempty"`
	// Key is a secret that the proxy shares with the daemon. It makes the daemon trust the client address
	// that the proxy forwards, but grants no permission.
	Key string `json:"key"`
}
