// This file implements the daemon module: the MigrationCoordinator, and the report of version skew.

package migration

import (
	"context"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/features"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/module"
)

// ModuleConfig holds the module's settings.
type ModuleConfig struct {
	Steps []Step
	Owner config.DSN // the owner role's connection string; zero when this daemon may not change the schema
}

// Module returns the daemon module for migrations. It provides the coordinator role, its API routes and its health findings.
func Module(host module.Host, cfg ModuleConfig) (module.Module, error) {
	owner, err := cfg.Owner.Read()
	if err != nil {
		return module.Module{}, err
	}
	s, err := New(Config{
		Steps: cfg.Steps, Store: host.Store, OwnerDSN: owner, Coordination: host.Coordination, Scopes: host.Scopes,
		Endpoint: host.Endpoint, Bus: host.Bus, Logger: host.Logger,
	})
	if err != nil {
		return module.Module{}, err
	}
	view := func() fsm.View { return host.Coordination.View().View }
	role := s.Role()
	return module.Module{
		Name: "migration", Role: &role, Routes: append(s.Routes(), features.Route(view)),
		Findings: func(ctx context.Context) []health.Finding {
			return append(s.Findings(ctx), features.Of(view()).Findings...)
		},
	}, nil
}
