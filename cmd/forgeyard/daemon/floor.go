// This file keeps a daemon idle while the feature version is below the floor, and raises it to the floor.

package daemon

import (
	"context"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/admin"
	"github.com/forgeyard/forgeyard/cluster/features"
)

// floorRetry is the pause between attempts to raise the feature version to the floor.
const floorRetry = 100 * time.Millisecond

// checkFloor returns an error while the daemon must not work.
func (c *consensus) checkFloor() error { return features.CheckFloor(c.backend.View().View) }

// raiseFloor returns once the floor is active. It raises the feature version only while the database is ready: a daemon
// that cannot use the database must leave the way back to the older release open.
func raiseFloor(ctx context.Context, c *consensus, db *database, operator *admin.Operator) error {
	for c.checkFloor() != nil {
		if db.ready(ctx) == nil {
			actors.Report(ctx, operator.RaiseToFloor(ctx))
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(floorRetry):
		}
	}
	actors.Report(ctx, nil)
	return nil
}

// aboveFloor returns a service that waits for the floor, and then runs s.
func aboveFloor(backend cluster.Backend, s actors.Service) actors.Service {
	return actors.Service{Name: s.Name, Run: func(ctx context.Context) error {
		if !awaitFloor(ctx, backend) {
			return nil
		}
		return s.Run(ctx)
	}}
}

// awaitFloor waits until the floor is active. It returns false if ctx is cancelled first.
func awaitFloor(ctx context.Context, backend cluster.Backend) bool {
	changed, stop := backend.Changes()
	defer stop()
	for backend.View().Feature < features.Floor {
		select {
		case <-ctx.Done():
			return false
		case <-changed:
		}
	}
	return true
}
