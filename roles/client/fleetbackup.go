// This file calls the routes of the fleet's own backup.

package client

import (
	"context"

	"github.com/forgeyard/forgeyard/cluster/model"
)

// FleetBackup returns the state of the fleet's own backup.
func (c *Client) FleetBackup(ctx context.Context) (model.FleetBackup, error) {
	return get[model.FleetBackup](ctx, c, v1("fleet-backup"), nil)
}

// RequestFleetBackup asks for a backup, and does not wait for it.
func (c *Client) RequestFleetBackup(ctx context.Context, in model.FleetBackupRequest) (model.FleetBackup, error) {
	return post[model.FleetBackup](ctx, c, v1("fleet-backup"), "", in)
}

// SetUpFleetBackup creates or opens the backup repository, stores the settings, and asks for a backup.
func (c *Client) SetUpFleetBackup(ctx context.Context, in model.FleetBackupSettings) (model.FleetBackup, error) {
	var state model.FleetBackup
	// Send no idempotency key, because a key would enable retries. Creating the backup repository can be
	// slow, and the client would time out and start over at another daemon.
	err := c.Post(ctx, v1("fleet-backup", "settings"), "", in, &state)
	return state, err
}

// StoreFolder replaces the daemons' copy of the operator's fleet folder, and asks for a backup.
func (c *Client) StoreFolder(ctx context.Context, in model.FolderArchive) (model.FleetBackup, error) {
	return post[model.FleetBackup](ctx, c, v1("fleet-backup", "folder"), "", in)
}

// LostReleases checks the artifact store for the files of all releases, and reports the releases that lack some.
func (c *Client) LostReleases(ctx context.Context) (model.LostReleases, error) {
	return get[model.LostReleases](ctx, c, v1("fleet-backup", "lost-releases"), nil)
}

// SwitchFleetBackupOff ends the fleet's backups. The snapshots stay in their repository.
func (c *Client) SwitchFleetBackupOff(ctx context.Context) (model.FleetBackup, error) {
	return post[model.FleetBackup](ctx, c, v1("fleet-backup", "off"), "", struct{}{})
}
