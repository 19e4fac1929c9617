// The deploy module: the DeploymentCoordinator, and the participant that every daemon runs.

package daemon

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/forgeyard/forgeyard/cluster/exclusive"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/deploy"
	"github.com/forgeyard/forgeyard/roles/deploy/guest"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/runner"
)

// deploymentCheck is never cached: a deployment takes far less than the second for which other checks are.
const deploymentCheck = "deployment"

// deployModule also makes the first try to load the live modules, so that it precedes the API.
func (d *Daemon) deployModule(ctx context.Context) (_ Module, err error) {
	cfg := deploy.Config{
		Options: d.out.Deploy, Settings: d.cfg.Deploy, Coordinates: slices.Contains(d.cfg.Roles, fsm.DeploymentCoordinator),
		Build: d.out.Version.Version, DataDir: d.cfg.DataDir, Store: d.store, Coordination: d.backend, Scopes: exclusive.New(d.backend, d.out.Now),
		Endpoint: d.endpoint, Bus: d.bus, Submit: d.runs.Submit, Operator: d.Operator, Serving: d.servingButForDrain, Logger: d.log, Now: d.out.Now,
	}
	if d.content != nil {
		if cfg.Blobs, err = artifact.KeptIn(d.content.store); err != nil {
			return Module{}, err
		}
	}
	if d.deploys, err = deploy.Open(ctx, cfg); err != nil {
		return Module{}, err
	}
	d.onStop("the loaded modules", func(context.Context) error { d.deploys.Close(); return nil })
	role := d.deploys.Role()
	return Module{
		Name: "deploy", Role: &role, Services: d.deploys.Services(), Routes: d.deploys.Routes(), Collectors: d.deploys.Collectors(),
		Checks: []server.Check{{Name: deploymentCheck, Ask: d.deploys.Ready}},
	}, nil
}

// servingButForDrain runs the readiness checks, except the one that a drained node fails.
func (d *Daemon) servingButForDrain(ctx context.Context) error {
	if d.operations.api.Load() == nil {
		return errors.New("it is still starting")
	}
	for _, r := range d.checks.Run(ctx) {
		if r.Err != nil && r.Name != "membership" {
			return fmt.Errorf("%s: %w", r.Name, r.Err)
		}
	}
	return nil
}

// Deployments is the deployment subsystem, through which an embedder calls its own modules. It is nil before Start.
func (d *Daemon) Deployments() *deploy.System { return d.deploys }

// admitRun and admitPromotion are handed to modules that are made before the deploy module.
func (d *Daemon) admitRun(ctx context.Context, spec runner.RunSpec, store func(runner.RunSpec, string) error) error {
	return d.deploys.AdmitRun(ctx, spec, store)
}

func (d *Daemon) admitPromotion(ctx context.Context, i model.Intent) (revision string, err error) {
	return d.deploys.AdmitPromotion(ctx, guest.Promotion{
		Project: i.Project, Version: i.Version, Channel: i.Channel, Previous: i.Previous, Action: string(i.Action), Global: i.Global, Run: i.Run,
	})
}
