// This file assembles the daemon module from the DeploymentCoordinator and the participant that every daemon runs.

package deploy

import (
	"context"

	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/module"
)

// Module opens the deployment subsystem, filling cfg with the dependencies that the daemon provides.
// It tries once to load the live policy modules before the API starts.
func Module(ctx context.Context, host module.Host, cfg Config) (_ module.Module, _ *System, err error) {
	cfg.DataDir, cfg.Store, cfg.Coordination, cfg.Scopes = host.DataDir, host.Store, host.Coordination, host.Scopes
	cfg.Endpoint, cfg.Bus, cfg.Logger, cfg.Now = host.Endpoint, host.Bus, host.Logger, host.Now
	if host.Blobs != nil {
		if cfg.Blobs, err = artifact.KeptIn(host.Blobs); err != nil {
			return module.Module{}, nil, err
		}
	}
	s, err := Open(ctx, cfg)
	if err != nil {
		return module.Module{}, nil, err
	}
	role := s.Role()
	return module.Module{
		Name: "deploy", Role: &role, Services: s.Services(), Routes: s.Routes(), Collectors: s.Collectors(),
		// Do not cache this readiness check, because a cached result could miss a whole deployment.
		UncachedChecks: []module.Check{{Name: "deployment", Ask: s.Ready}},
		Close:          func(context.Context) error { s.Close(); return nil },
	}, s, nil
}
