// This file tests the recovery of an application whose data is newer than the fleet's backup.

package revive

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// outdatedFleet has an application that gets a mismatch by the restore of its volumes, and that can be stopped.
type outdatedFleet struct {
	heldFleet
	restored *service.Mismatch
}

func (f *outdatedFleet) RequestRollout(
	ctx context.Context, key, name string, action service.Action, in service.RolloutRequest,
) (service.Rollout, error) {
	f.environment.Live = &service.Rollout{Action: action, State: service.Live}
	return f.heldFleet.RequestRollout(ctx, key, name, action, in)
}

func (f *outdatedFleet) RestoreEnvironment(
	context.Context, string, string, service.RestoreRequest,
) (service.Rollout, error) {
	f.environment.Mismatch, f.requested = f.restored, append(f.requested, "restore")
	return service.Rollout{}, nil
}

func TestOlderCodeIsStoppedOnNewerData(t *testing.T) {
	const name = "shop/production"
	restoredAt := time.Unix(1000, 0)
	newer := &service.Mismatch{Data: "db/production", Version: "1", Migration: "2", NewerSince: restoredAt}
	for action, want := range map[RevivalAction][]string{
		Retry: {"stop "}, Start: {"stop "}, RestoreVolumes: {"restore", "stop "},
	} {
		f := &outdatedFleet{heldFleet{environment: started(service.Settings{Name: name})}, newer}
		f.environment.Hosts = nil
		if action != RestoreVolumes {
			f.environment.Mismatch = newer
		}
		r := Revival{Turn: envops.Turn{Environment: name}, Actions: []RevivalAction{action}, CatchUp: true}
		err := reviveOne(t.Context(), installer.Session{Fleet: envops.New(f, t.Logf)}, r, "")
		require.ErrorContains(t, err, "stays stopped; ship 2 again")
		require.ErrorContains(t, err, "forgeyard env rollback shop/production --to 1 --wait")
		require.Equal(t, want, f.requested)
	}

	e := service.Environment{Mismatch: newer, Live: &service.Rollout{Action: service.Rollback}}
	require.True(t, hasNewerData(e), "that rollback is from before the recovery")
	e.Live.RequestedAt = restoredAt.Add(time.Minute)
	require.False(t, hasNewerData(e), "the team has asked for the older version")
}
