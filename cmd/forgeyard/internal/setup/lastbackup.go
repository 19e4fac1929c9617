// This file records the progress of a planned move to another server. The record is kept in the fleet
// folder, so that it is both on the old server and in that server's final backup.

package setup

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/fleetbackup"
)

// lastBackupName is the file that stores a LastBackup. `forgeyard fleet backup --last` creates it at the
// start. It is deleted when that command is undone, or when a new server has started the environments.
const lastBackupName = "last-backup.json"

// LastBackup records the changes that `forgeyard fleet backup --last` has made to the fleet. It is saved to disk, so its format must stay compatible.
type LastBackup struct {
	Stopped []string `json:"stopped"` // the environments that were running before the command stopped them
	Closed  []string `json:"closed"`  // the environments that the command has put into maintenance
	// Changed lists the environments whose settings had undeployed changes. It is recorded here because
	// such changes cannot be detected once an environment is stopped.
	Changed []string `json:"changed,omitempty"`
	// Complete is set once every environment is stopped and backed up, and the fleet accepts no more changes.
	Complete bool `json:"complete"`
	// Snapshot is the restic snapshot ID of the fleet's final backup. It is empty in the copy of this record that is stored inside that backup.
	Snapshot string `json:"snapshot,omitempty"`
	// Position is the place of Snapshot among the backups, if it could be read. The new server soon deletes the snapshot itself.
	Position fleetbackup.Position `json:"position,omitzero"`
	// Restored is true once this record has been restored onto the new server, where it blocks no command. The record is kept
	// until the environments run again. That way, backups taken in the meantime still say which environments were running.
	Restored bool `json:"restored,omitempty"`
	// Began records each maintenance that the command has begun, by the environment's name or WholeCluster.
	Began map[string]Maintenance `json:"began,omitzero"`
}

// WholeCluster is the key of the cluster's own maintenance in LastBackup.Began. No environment can have this name.
const WholeCluster = "*"

// Maintenance identifies one period of maintenance, as the daemons have reported it.
type Maintenance struct {
	Since  time.Time `json:"since,omitzero"` // Since is zero until the daemons have answered the request.
	Reason string    `json:"reason"`
}

// Owns reports whether the present maintenance of an environment or of WholeCluster is the one that the move has begun,
// and nobody has changed it since.
func (l LastBackup) Owns(name string, now Maintenance) bool {
	began, found := l.Began[name]
	if l.Began == nil { // 0.10.0 recorded only the names, and always gave this reason.
		began, found = Maintenance{Reason: "forgeyard fleet backup --last"}, name == WholeCluster || slices.Contains(l.Closed, name)
	}
	return found && began.Reason == now.Reason && (began.Since.IsZero() || began.Since.Equal(now.Since))
}

// MovePhase is how far a planned move has come, as one folder knows it.
type MovePhase int

// These are the phases of a move, in order.
const (
	Serving  MovePhase = iota // No move is in progress.
	Closing                   // The sites may be closed, and the final snapshot has not been taken.
	Departed                  // The final snapshot has been taken from this folder.
	Arriving                  // This folder is on the new server, where not all environments run yet.
)

// Phase returns the phase that l records. l may be nil.
func (l *LastBackup) Phase() MovePhase {
	switch {
	case l == nil:
		return Serving
	case l.Restored:
		return Arriving
	case l.Snapshot != "":
		return Departed
	}
	return Closing
}

// ReadLastBackup reads the record of `fleet backup --last` from a fleet's folder. It returns nil if there is none.
func ReadLastBackup(dir string) (*LastBackup, error) {
	file, last := filepath.Join(dir, lastBackupName), new(LastBackup)
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err == nil {
		err = json.Unmarshal(text, last)
	}
	if err != nil {
		return nil, errFolder.Wrap(err, "%s cannot be read", file)
	}
	return last, nil
}

// IsMoving reports whether the given archive of the fleet folder was made during a move to a new
// server. A move lasts until the restore on the new server has finished.
func (r Recovery) IsMoving(archive []byte) (moving bool, err error) {
	err = r.walk(archive, func(name string, _ []byte) error {
		moving = moving || name == lastBackupName
		return nil
	})
	return moving, err
}

// SaveLast records the progress of `fleet backup --last`.
func (b Backup) SaveLast(last LastBackup) error {
	text, err := json.Marshal(last)
	if err != nil {
		return err
	}
	return replace(filepath.Join(b.fleet.Dir, lastBackupName), text, 0o600)
}

// ForgetLast deletes the record of `fleet backup --last`.
func (b Backup) ForgetLast() error { return os.RemoveAll(filepath.Join(b.fleet.Dir, lastBackupName)) }

// refuseAfterLastBackup returns an error if the fleet in dir is moving to another server, which begins with `fleet backup --last`. Other commands
// could otherwise restart the old daemons. They could also change the new server by mistake, because the machines' DNS names may already point to it.
func refuseAfterLastBackup(dir string) error {
	last, err := ReadLastBackup(dir)
	switch last.Phase() {
	case Serving, Arriving:
		return err
	case Closing:
		return errFolder.Because("the final backup of the fleet in %s has not finished", dir).
			Hinted("finish it: forgeyard fleet backup --last; or start the sites again: forgeyard fleet backup --resume")
	}
	return errFolder.Because("the fleet in %s has taken its final backup and has stopped, so that it can move to another server", dir).
		Hinted("work with the folder on the new server. To uninstall the old server: forgeyard fleet remove --here; " +
			"to give up the move: forgeyard fleet backup --resume")
}
