// This file implements the daemon module of the console.

package console

import "github.com/forgeyard/forgeyard/roles/module"

// Module serves the pages. The backend, the clock and the logs of cfg are taken from the host.
func Module(host module.Host, cfg Config) (module.Module, *Console) {
	cfg.Backend, cfg.Now, cfg.Audit, cfg.Logger = host.Coordination, host.Now, host.Audit, host.Logger
	c := New(cfg)
	return module.Module{Name: "console", Routes: c.Routes()}, c
}
