// This file defines how hosts learn to serve the console's public name.

package wire

import "github.com/forgeyard/forgeyard/roles/service/model"

// ConsoleSite takes the place of an environment's name in the orders and reports about the console's public name. No
// environment can have this name. Its orders have only Domains, and go only to keepers with CanConsole.
const ConsoleSite = "_fleet/console"

// ValidSite reports whether name is an environment's name or ConsoleSite. Such a name is safe as part of a path.
func ValidSite(name string) bool { return name == ConsoleSite || model.CheckName(name) == nil }

// Daemon tells a proxy how to reach the API of one daemon.
type Daemon struct {
	Node string `json:"node"`
	// Addresses are TCP addresses. A loopback address leads to this daemon only on its own machine.
	Addresses []string `json:"addresses"`
	// Authorities verify the daemon's certificate, in PEM. If it is empty, the daemon speaks plain HTTP on loopback.
	Authorities string `json:"authorities,omitempty"`
	// Key is a shared secret that makes the daemon trust the client address which the proxy forwards. It grants no permission.
	Key string `json:"key"`
}
