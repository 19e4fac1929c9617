// This file has the step that waits for the hosts to follow the routes of the environment's file.

package ship

import (
	"context"
	"slices"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// statesRoutes reports whether the request's file sets or removes a route.
func (p plan) statesRoutes() bool {
	return p.Settings != nil && (len(p.Settings.Settings.Routes) > 0 || slices.Contains(p.Settings.Removes, "routes"))
}

// awaitRoutes waits until the hosts have confirmed the stored routes. It may leave out as many hosts as the rollout.
func awaitRoutes(ctx context.Context, f fleet, p plan) error {
	wait := envops.Confirmation{
		Environment: f.environment, Change: "the version is live. The change of the routes",
		Absent:  uint(p.settings.Rollout.Absent),
		Pending: func(e model.Environment) []string { return e.AwaitingDomains },
	}
	if p.Absent != nil {
		wait.Absent = uint(*p.Absent)
	}
	e, err := wait.Await(ctx, f.readEnvironment, f.Out)
	f.Out.WarnOfBrokenRoutes(e)
	return err
}
