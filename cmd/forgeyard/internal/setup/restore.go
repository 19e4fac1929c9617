// This file prepares the folder of a fleet that is being restored: its new machines and identities, and the record of the restore's progress.

package setup

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/firststart"
	"github.com/forgeyard/forgeyard/roles/fleetbackup"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// progressName is the progress file. It exists from the confirmation of a restore until the restore finishes.
const progressName = "restore.json"

// Progress is the saved state that lets an interrupted restore continue.
type Progress struct {
	Phase    Phase               `json:"phase,omitzero"`
	Snapshot model.FleetSnapshot `json:"snapshot"`
	// Position is the place of Snapshot among its fleet's backups. 0.10.0 did not record it.
	Position fleetbackup.Position `json:"position,omitzero"`
	// StartedOver is set if this restore replaces an earlier attempt, which may have taken backups of its own.
	StartedOver bool `json:"started_over,omitempty"`
	// Replaced maps old machine names to new ones, or to "" if the machine has left the fleet.
	Replaced    map[string]string     `json:"replaced,omitempty"`
	Empty       []string              `json:"empty,omitempty"` // the machines on which nothing was installed
	Revocations []model.RevokeRequest `json:"revocations"`     // the requests that revoke the replaced certificates
	// Ticket lets the first daemon bootstrap the restored cluster. It is kept until the daemons are running.
	Ticket   *firststart.Restoring `json:"ticket,omitempty"`
	Database string                `json:"database"` // Database identifies the database that was found empty.
	// Loaded is set from the phase DataLoaded on. It tells the phase in a file of 0.10.0 or older.
	Loaded bool `json:"loaded"`

	Names map[string]string `json:"names,omitempty"` // Names holds Fleet.NameOf for each replaced machine.
	// Volumes maps each reachable host to the environments that had files on it before the restore.
	Volumes map[string][]string `json:"volumes,omitempty"`

	Move *LastBackup `json:"move,omitempty"` // Move is set if the snapshot is the last backup before a planned move.
	// Revived lists the environments that this restore has already started again. A repeated command skips them.
	Revived []string `json:"revived,omitempty"`
}

// Phase is how far a restore has come.
type Phase int

// These are the phases, in order. Their numbers are stored.
const (
	NotBegun   Phase = iota
	Confirmed        // The restored fleet folder has been put in place.
	DataLoaded       // The dump has been loaded into the database.
	DaemonsRun       // The daemons have started.
	AwaitsData       // Every step has succeeded, but not all environments of a planned move run again.
	Abandoned        // The operator has chosen to start over, and the machines may be partly uninstalled.
)

// Reach advances p to a phase.
func (p *Progress) Reach(phase Phase) {
	p.Phase, p.Loaded = phase, phase >= DataLoaded
	if phase == DaemonsRun {
		p.Ticket = nil
	}
}

// inferPhase returns the phase of a restore that 0.10.0 or an older release has saved. They did not record it.
func (p Progress) inferPhase() Phase {
	switch {
	case p.Snapshot.ID == "":
		return NotBegun
	case p.Ticket == nil:
		return DaemonsRun
	case p.Loaded:
		return DataLoaded
	}
	return Confirmed
}

// ReadProgress returns the zero Progress if no restore is in progress in the folder.
func ReadProgress(dir string) (p Progress, err error) {
	text, err := os.ReadFile(filepath.Join(dir, progressName))
	if errors.Is(err, fs.ErrNotExist) {
		return p, nil
	}
	if err != nil {
		return p, errFolder.Wrap(err, "%s cannot be read", filepath.Join(dir, progressName))
	}
	if err := json.Unmarshal(text, &p); err != nil {
		return p, errFolder.Wrap(err, "%s cannot be read", filepath.Join(dir, progressName))
	}
	if p.Phase == NotBegun {
		p.Phase = p.inferPhase()
	}
	return p, nil
}

// SaveProgress records a restore's progress.
func (b Backup) SaveProgress(p Progress) error {
	text, err := json.Marshal(p)
	if err != nil {
		return err
	}
	return replace(filepath.Join(b.fleet.Dir, progressName), text, 0o600)
}

// EndRestore cleans up after a fleet restore. It deletes the progress file, and the ticket file from
// which the first daemon loaded the backed-up cluster state.
func (b Backup) EndRestore() error {
	return errors.Join(firststart.Remove(filepath.Join(b.fleet.HostDir(b.fleet.Hosts[0]), "daemon")), os.RemoveAll(filepath.Join(b.fleet.Dir, progressName)))
}

// refuseHalfRestored returns an error while a restore is incomplete. Otherwise another command could
// create a new cluster in the database that is being restored.
func refuseHalfRestored(dir string) error {
	p, err := ReadProgress(dir)
	if p.Ticket != nil || p.Phase == Abandoned {
		return errFolder.Because("the restore into %s has not finished", dir).
			Hinted("repeat forgeyard fleet restore; to abandon the restore, delete this folder, and go back to %s.before-* if there is one", dir)
	}
	return err
}

// Unpack extracts the fleet's folder from a snapshot into dir.
func (r Recovery) Unpack(s fleetbackup.Snapshot, dir string) (Fleet, error) {
	f := Fleet{Dir: dir}
	image, err := os.ReadFile(s.Binary)
	if err != nil {
		return f, err
	}
	if err := os.RemoveAll(dir); err != nil {
		return f, err
	}
	if err := r.unpack(s.Folder, dir); err != nil {
		return f, err
	}
	if err := f.HostFiles().SetImage(image); err != nil {
		return f, err
	}
	if err := f.SecretKeys().add(s.SecretKeys); err != nil {
		return f, err
	}
	if err := f.keepDropped(); err != nil {
		return f, err
	}
	return OpenRestored(dir)
}

// keepDropped adds back to fleet.yaml any machine that was deleted from that file but never removed
// from the fleet. Otherwise `fleet apply` would refuse the folder.
func (f Fleet) keepDropped() error {
	if err := f.readDescription(); err != nil || f.Dropped() == nil {
		return err
	}
	lists := map[Role]*[]string{Daemon: &f.Hosts, Agent: &f.Agents, TrustedAgent: &f.TrustedAgents, DeployHost: &f.DeployHosts}
	for _, host := range f.Dropped() {
		for _, r := range f.Installed(host) {
			*lists[r] = append(*lists[r], host)
		}
	}
	return f.Describe()
}

// SuccessorNotes returns warnings for an operator who replaces a host with a new machine. They list
// the host's settings that may not suit the new machine.
func (f Fleet) SuccessorNotes(host string) []string {
	if address := f.ListenAddress(host); address.IsValid() {
		return []string{
			"it needs the address " + address.String() + ", or another entry under private_addresses in fleet.yaml",
		}
	}
	return nil
}

// Holds reports whether dir is a folder of the fleet that this recovery file belongs to.
func (r Recovery) Holds(dir string) bool {
	ca, err := pki.LoadAuthority(pkiDir(dir))
	return err == nil && ca.Cluster() == r.Cluster
}
