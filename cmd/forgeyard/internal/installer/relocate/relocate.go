// Package relocate is the old server's side of a planned move: the last backup, taking it back, and retiring the server.
//
// The daemons end up switched off, which stops everything that a second copy of a fleet must not do: backups, deployments,
// alarms, and the heartbeat that would hide a failure of the new server. The hosts need no daemon to show the maintenance page.
package relocate

import (
	"context"
	"os"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/fleetbackup"
)

// Move is the planned move of a fleet to another server. The fleet's folder must have been opened with setup.OpenDuringMove.
type Move struct {
	// Repository opens the backups that a recovery file names.
	Repository func(setup.Recovery) Repository
	// IsThisMachine reports whether a name leads to the machine on which this program runs.
	IsThisMachine func(ctx context.Context, host string) bool

	fleet installer.Fleet
	last  *setup.LastBackup // last is the move's saved progress. It is nil until the move has changed something.
}

// Repository is the part of fleetbackup.Repository that the old server reads.
type Repository interface {
	Locate(ctx context.Context, id, dir string) (fleetbackup.Position, error)
	SuccessorAt(ctx context.Context, fleet fsm.ClusterID, id string, at fleetbackup.Position, dir string) (*fleetbackup.Successor, error)
}

// Confirm shows the consequences of a command, and returns an error unless the operator accepts them.
type Confirm func(consequences []string) error

// Open reads the progress of a planned move to another server from the fleet's folder.
func Open(fleet installer.Fleet) (*Move, error) {
	last, err := setup.ReadLastBackup(fleet.Folder.Dir)
	if last.Phase() == setup.Arriving {
		last = nil
	}
	open := func(r setup.Recovery) Repository { return r }
	return &Move{fleet: fleet, last: last, Repository: open, IsThisMachine: setup.IsThisMachine}, err
}

// Snapshot returns the restic snapshot ID of the fleet's final backup before the move, or "" if that backup has not been taken.
func (m *Move) Snapshot() string {
	if m.last == nil {
		return ""
	}
	return m.last.Snapshot
}

func (m *Move) save(last setup.LastBackup) error {
	m.last = &last
	return m.fleet.Folder.Backup().SaveLast(last)
}

// successor checks the backup repository to see whether this fleet's final backup has been restored on another
// server. If so, it describes the restored fleet. If not, it returns nil. It returns an error if it cannot tell.
func (m *Move) successor(ctx context.Context) (found *successor, _ error) {
	if m.last.Phase() != setup.Departed {
		return nil, nil
	}
	err := m.withRecovery(func(r setup.Recovery, scratch string) error {
		snapshot, err := m.Repository(r).SuccessorAt(ctx, r.Cluster, m.last.Snapshot, m.last.Position, scratch)
		if snapshot == nil {
			return err
		}
		moving, err := r.IsMoving(snapshot.Folder)
		if err == nil {
			found = &successor{BackedUp: snapshot.Time, Finished: !moving}
		}
		return err
	})
	return found, err
}

func (m *Move) withRecovery(use func(r setup.Recovery, scratch string) error) error {
	recovery, err := setup.ReadRecovery(m.fleet.Folder.Backup().RecoveryFile())
	if err != nil {
		return err
	}
	scratch, err := os.MkdirTemp("", "forgeyard-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(scratch)
	return use(recovery, scratch)
}

// step returns a step that needs a connection to the daemons.
func (m *Move) step(name operation.Name, do func(context.Context, installer.Session) error) operation.Step {
	return operation.Step{Name: name, Do: func(ctx context.Context) error {
		return m.fleet.WithSession(func(s installer.Session) error { return do(ctx, s) })
	}}
}
