// This file is the operator's side of the fleet's backup. It sets the backup up, uploads the fleet's folder to the daemons, and waits for a snapshot.

package installer

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// ErrBackup means that the fleet's backup has failed.
var ErrBackup = &cluster.Error{
	Kind: cluster.StorageFailure, Code: "FY-FLEET-010", Message: "the fleet's backup has failed", Hint: "fix the cause, and run: forgeyard fleet backup",
}

// Backups manages the backup of a fleet.
type Backups struct {
	Fleet     Fleet
	Overwrite bool // The daemons store a copy of the fleet folder. Overwrite allows replacing that copy even if it came from a different folder.
}

func (b Backups) files() setup.Backup { return b.Fleet.Folder.Backup() }

// State returns the state of the backup.
func (b Backups) State(ctx context.Context) (model.FleetBackup, error) {
	return Call(ctx, b.Fleet, b.Fleet.Folder.Hosts, API.FleetBackup)
}

// archive packs the fleet folder for the backup. Unless Overwrite is set, it fails if the local folder
// may be older than the copy stored with the daemons.
func (b Backups) archive(r setup.Recovery, state model.FleetBackup) (model.FolderArchive, error) {
	if state.Repository != "" && !b.Overwrite && !b.files().Descends(state.FolderDigest) {
		return model.FolderArchive{}, plan.ErrBlocked.Because("the backup holds another copy of the fleet folder, so %s may be outdated",
			b.Fleet.Folder.Dir).
			Hinted("work with the other copy; if this one is right, add --overwrite to forgeyard fleet backup")
	}
	return b.files().Archive(r)
}

func (b Backups) errNoKey() error {
	return plan.ErrBlocked.Because("%s is a copy of the fleet folder from before the backup was set up", b.Fleet.Folder.Dir).
		Hinted("work with the newer copy, or save the recovery file as %s", b.files().RecoveryFile())
}

// SetUp sends the backup repository's settings and the fleet's folder to the daemons. They then start a backup, which Await waits for.
func (b Backups) SetUp(ctx context.Context, r setup.Recovery, keepAll bool) (model.FleetBackup, error) {
	state, err := b.State(ctx)
	if err != nil {
		return state, err
	}
	r.PostgreSQL = state.PostgreSQL
	if !b.files().HasRecoveryFile() && state.Repository == r.Address {
		return state, b.errNoKey()
	}
	folder, err := b.archive(r, state)
	// Save the backup's key and password in the recovery file before the daemons use them.
	// neverUsed is false even if backups were set up and later disabled, because the saved password is still needed to read the old backups.
	neverUsed := state.FolderKey == ""
	if err == nil && (neverUsed || !b.files().HasRecoveryFile()) {
		err = r.Write(b.files().RecoveryFile())
	}
	if err != nil {
		return state, err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*ReadyWithin)
	defer cancel()
	state, err = CallWithoutTimeout(ctx, b.Fleet, b.Fleet.Folder.Hosts, func(c API, ctx context.Context) (model.FleetBackup, error) {
		return c.SetUpFleetBackup(ctx, model.FleetBackupSettings{Repository: r.Address, Secrets: r.Secrets, KeepAll: keepAll, Folder: folder})
	})
	if err != nil {
		return state, err
	}
	return state, r.Write(b.files().RecoveryFile())
}

// CheckFolder returns an error if this copy of the fleet's folder is outdated. Commands call it before they change the backup's settings.
func (b Backups) CheckFolder(ctx context.Context) error {
	if b.Overwrite {
		return nil
	}
	facts, err := b.Fleet.Observe(ctx, nil)
	if err != nil {
		return err
	}
	return facts.Outdated()
}

// SwitchOff ends the fleet's backups. The snapshots and the folder's recovery file stay.
func (b Backups) SwitchOff(ctx context.Context) (model.FleetBackup, error) {
	return Call(ctx, b.Fleet, b.Fleet.Folder.Hosts, API.SwitchFleetBackupOff)
}

// StoreFolder uploads the fleet's folder to the daemons, if the fleet has a backup and the folder has changed. The daemons then start a backup.
func (b Backups) StoreFolder(ctx context.Context) error {
	state, err := b.State(ctx)
	switch {
	case err != nil && !b.files().HasRecoveryFile(), err == nil && state.Repository == "":
		return nil
	case err != nil:
		return err
	case !b.files().HasRecoveryFile():
		return b.errNoKey()
	}
	r, err := setup.ReadRecovery(b.files().RecoveryFile())
	if err != nil {
		return err
	}
	folder, err := b.archive(r, state)
	if err == nil && folder.Digest != state.FolderDigest {
		_, err = Call1(ctx, b.Fleet, API.StoreFolder, folder)
	}
	return err
}

// Request asks the daemons for a backup that includes the current content of the fleet's folder.
func (b Backups) Request(ctx context.Context, request model.FleetBackupRequest) (model.FleetBackup, error) {
	if err := b.StoreFolder(ctx); err != nil {
		return model.FleetBackup{}, err
	}
	return Call1(ctx, b.Fleet, API.RequestFleetBackup, request)
}

// Take requests a backup, and waits for it.
func (b Backups) Take(ctx context.Context) (model.FleetBackup, error) {
	state, err := b.Request(ctx, model.FleetBackupRequest{})
	if err != nil {
		return state, err
	}
	return b.Await(ctx, state)
}

// Await waits for the fleet backup numbered state.Requested, and returns an error unless it succeeds.
func (b Backups) Await(ctx context.Context, state model.FleetBackup) (model.FleetBackup, error) {
	return CallWithoutTimeout(ctx, b.Fleet, b.Fleet.Folder.Hosts, func(c API, ctx context.Context) (model.FleetBackup, error) {
		request, seen := state.Requested, time.Now()
		err := envops.NewQuickPace().Poll(ctx, b.Fleet.Note, func() (done bool, status string, err error) {
			asking, cancel := context.WithTimeout(ctx, callTimeout)
			defer cancel()
			switch state, err = c.FleetBackup(asking); {
			case err == nil && state.Served >= request:
				return true, "", nil
			case state.RunningOn != "":
				seen = time.Now()
				return false, state.RunningOn + ": taking a backup", nil
			case time.Since(seen) <= ReadyWithin:
				return false, "", nil
			case err == nil:
				err = errors.New("no daemon is taking the requested backup")
			}
			return false, "", ErrBackup.Because("%s: %v", ErrBackup.Message, err).Hinted("see: forgeyard cluster doctor")
		})
		if err != nil {
			return state, err
		}
		if state.Problem != "" || len(state.Snapshots) == 0 {
			return state, ErrBackup.Because("the fleet's backup has failed: %s", cmp.Or(state.Problem, "its repository was changed meanwhile"))
		}
		return state, nil
	})
}
