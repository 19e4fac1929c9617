// This file implements the daemon module of the console.

package console

import "github.com/forgeyard/forgeyard/roles/module"

// Module returns the daemon module that serves the console. It takes the backend, the clock and the logs from host instead of from cfg.
func Module(host module.Host, cfg Config) (module.Module, *Console) {
	cfg.Backend, cfg.Now, cfg.Audit, cfg.Logger = host.Coordination, host.Now, host.Audit, host.Logger
	c := New(cfg)
	return module.Module{Name: "console", Routes: c.Routes()}, c
}
