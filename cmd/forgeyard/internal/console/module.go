// The daemon module of the console.

package console

import "github.com/forgeyard/forgeyard/roles/module"

// Module serves the pages. The backend and the clock of cfg are taken from the host.
func Module(host module.Host, cfg Config) module.Module {
	cfg.Backend, cfg.Now = host.Coordination, host.Now
	return module.Module{Name: "console", Routes: New(cfg).Routes()}
}
