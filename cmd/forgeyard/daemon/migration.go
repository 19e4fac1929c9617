// The migration module: the MigrationCoordinator, and the report of version skew.

package daemon

import (
	"context"

	"github.com/forgeyard/forgeyard/cluster/exclusive"
	"github.com/forgeyard/forgeyard/cluster/features"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/migration"
)

func (d *Daemon) migrationModule(context.Context) (Module, error) {
	owner, err := d.cfg.Postgres.Owner.Read()
	if err != nil {
		return Module{}, err
	}
	system, err := migration.New(migration.Config{
		Steps: d.out.MigrationSteps, Store: d.store, OwnerDSN: owner, Coordination: d.backend, Scopes: exclusive.New(d.backend, d.out.Now),
		Endpoint: d.endpoint, Bus: d.bus, Logger: d.log,
	})
	if err != nil {
		return Module{}, err
	}
	view := func() fsm.View { return d.backend.View().View }
	d.findings = append(d.findings, system.Findings, func(context.Context) []health.Finding { return features.Of(view()).Findings })
	role := system.Role()
	return Module{Name: "migration", Role: &role, Routes: append(system.Routes(), features.Route(view))}, nil
}
