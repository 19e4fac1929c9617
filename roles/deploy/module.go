// The daemon module: the DeploymentCoordinator, and the participant that every daemon runs.

package deploy

import (
	"context"

	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/module"
)

// Module opens the subsystem. The fields of cfg that a host has are taken from the host. It makes the first try to load
// the live revision, so that this precedes the API.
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
		UncachedChecks: []module.Check{{Name: "deployment", Ask: s.Ready}}, // a deployment takes far less than a second
		Close:          func(context.Context) error { s.Close(); return nil },
	}, s, nil
}
