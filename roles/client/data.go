// This file calls the routes of an environment's data: its snapshots, restores, moves, and its home.

package client

import (
	"context"
	"net/url"

	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// BackupSnapshots lists what an environment's backup repository held after its last backup. RunTask with service.BackupTask starts a backup.
func (c *Client) BackupSnapshots(ctx context.Context, environment string) (service.SnapshotList, error) {
	return get[service.SnapshotList](ctx, c, below("environments", environment)+"/snapshots", nil)
}

// PlanRestore says which data a restore would take. It reads only Snapshot, To and From of the request.
func (c *Client) PlanRestore(
	ctx context.Context, environment string, in service.RestoreRequest,
) (service.RestorePlan, error) {
	query := url.Values{"snapshot": {in.Snapshot}, "to": {in.To}, "from": {in.From}}
	return get[service.RestorePlan](ctx, c, below("environments", environment)+"/restore-plan", query)
}

// RestoreEnvironment asks to replace an environment's volumes by a backup.
func (c *Client) RestoreEnvironment(ctx context.Context, key, environment string, in service.RestoreRequest) (service.Rollout, error) {
	return post[service.Rollout](ctx, c, below("environments", environment)+"/restore", key, in)
}

// RestoreAndBackUp is like RestoreEnvironment. Afterwards the fleet backs up the data that was replaced, and then the
// restored data. It omits that if the data was on another host.
func (c *Client) RestoreAndBackUp(
	ctx context.Context, key, environment string, in service.RestoreRequest,
) (service.Rollout, error) {
	return post[service.Rollout](ctx, c, below("environments", environment)+"/restore?back_up=true", key, in)
}

// MoveEnvironment asks to take a service and its volumes to another host.
func (c *Client) MoveEnvironment(ctx context.Context, key, environment string, in service.MoveRequest) (service.Rollout, error) {
	return post[service.Rollout](ctx, c, below("environments", environment)+"/move", key, in)
}

// SetHome asks to make a host the one that holds an environment's data (its home), without copying any data. It returns before the change has taken effect.
func (c *Client) SetHome(ctx context.Context, environment string, in service.HomeRequest) (service.Environment, error) {
	return post[service.Environment](ctx, c, below("environments", environment)+"/home", "", in)
}
