// This file defines the parts of orders and reports that concern an environment's data: its home, its backups, and
// restores and moves.

package wire

import (
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Home says which host holds an environment's data. Each host stores the Home with the highest Number beside its volumes, and reports it. The host runs the
// service only if that record has Here set, or has no Host.
type Home struct {
	Number  uint64 `json:"number"`
	Host    string `json:"host,omitempty"`    // "": the environment no longer has a home
	Here    bool   `json:"here,omitempty"`    // true if Host is the host that receives this message
	Rollout string `json:"rollout,omitempty"` // the last restore or move that went live
	// Stored is set if the home host has reported this record before. If that host now lacks the record, it has lost its disk.
	Stored bool `json:"stored,omitempty"`
	// Restored is true if Host became the home through the restore or move in Rollout. A home with neither this record nor that rollout's volumes has lost its
	// disk. It is set from feature version 7 on.
	Restored bool `json:"restored,omitempty"`
}

// Restore makes a rollout replace the host's volumes by those of a snapshot. The host fetches the snapshot in the step
// Ready. In the step Applied it stops the service, swaps the volumes, starts the candidate with its port closed, and loads a
// dump. It keeps the new volumes once Home.Rollout is this rollout, and otherwise puts the old ones back.
type Restore struct {
	Snapshot string `json:"snapshot,omitempty"` // the id of the snapshot; "" means the newest complete one
	Move     bool   `json:"move,omitempty"`     // true for a move, in which the old home host takes the snapshot, so Snapshot is empty until the step Ready
}

// HandoverStep is the progress of the old home host in handing the data over to another host.
type HandoverStep string

// These are the steps of a hand-over, in sequence.
const (
	Copied  HandoverStep = "copied"  // the backup repository has most of the files, and the service still runs
	Stopped HandoverStep = "stopped" // the service has ended, and does not start again, even after a reboot, until an order says so
)

// Handover tells the host that has held the data (the old home) which step to take in a restore or a move to another host.
type Handover struct {
	Rollout string       `json:"rollout"`
	Step    HandoverStep `json:"step"`
	Backup  bool         `json:"backup,omitempty"` // true if the step Stopped must include a backup of all volumes
}

// HandoverReport reports the old home host's progress in a restore or a move.
type HandoverReport struct {
	Rollout  string       `json:"rollout"`
	Step     HandoverStep `json:"step,omitempty"`
	Snapshot string       `json:"snapshot,omitempty"` // the snapshot that was taken after the service stopped
	Failure  string       `json:"failure,omitempty"`
	Bytes    int64        `json:"bytes,omitempty"` // the disk space of the volumes at the first copy
}

// Repository is what a host needs to run restic. It holds secrets, so the host asks for it each time and never stores it.
type Repository struct {
	model.Backup
	Of     string            `json:"of"`     // the environment whose snapshots these are
	Values map[string]string `json:"values"` // the values of the stored secrets, by name

	Origin   restic.Origin  `json:"origin,omitzero"`    // the origin to record in a new snapshot
	Extra    bool           `json:"extra,omitempty"`    // the caller may not delete snapshots, so retention counts the new one separately
	Last     model.Snapshot `json:"last,omitzero"`      // the last snapshot that the fleet has recorded
	Restored bool           `json:"restored,omitempty"` // true if the fleet's database has been restored since Last was recorded
	Doubts

	// Histories is true if each snapshot records which backup history it belongs to, as they do from feature version 8 on. Recorded is then the origin of Last.
	Histories bool          `json:"histories,omitempty"`
	Recorded  restic.Origin `json:"recorded,omitzero"`
	// Overrule is set if an operator has accepted this backup history since the snapshot Last.
	// The history then also takes precedence over rival histories that no backup has noticed yet.
	Overrule bool `json:"overrule,omitempty"`
}

// Doubts holds the warnings about a backup repository. No snapshot is deleted until their cause is gone or a user has accepted
// them.
type Doubts struct {
	Sound  model.Snapshot `json:"sound,omitzero"`   // the last snapshot whose size was not suspicious
	Shrunk string         `json:"shrunk,omitempty"` // describes a snapshot that was less than half as large
	Damage string         `json:"damage,omitempty"` // why the last check has failed
}

// Problem says what is in doubt about an environment's backups, and what to do; "" if nothing is.
func (d Doubts) Problem(environment string) string {
	switch {
	case d.Damage != "":
		return fmt.Sprintf("the repository may be damaged, so snapshots may not be restorable, and none is deleted (%s); "+
			"repair it with restic, and run: forgeyard env backup %s --check", d.Damage, environment)
	case d.Shrunk != "":
		return fmt.Sprintf("%s, so no snapshot is deleted; if the smaller size is right, run: forgeyard env backup %s --accept", d.Shrunk, environment)
	}
	return ""
}

// ForkAdvice says what to do if an environment's repository also has snapshots of a rival history, such as those of a restored copy of the fleet.
// It returns "" if there are none.
func ForkAdvice(f restic.Fork, environment string) string {
	if f.Description == "" {
		return ""
	}
	return fmt.Sprintf("%s; stop that copy, and if this fleet is the real one, run: forgeyard env backup %s --accept", f.Description, environment)
}

// repositoryPrefix marks a Fetch that asks for the Repository of a restore or a move, and not for a file. It begins the field Digest.
const repositoryPrefix = "repository:"

// FetchRepository returns the request for the backup repository of a rollout. An order for this host must refer to that rollout.
func FetchRepository(environment, rollout string) Fetch {
	return Fetch{Environment: environment, Digest: repositoryPrefix + rollout}
}

// RepositoryOf returns the rollout whose backup repository f asks for. ok is false if f asks for something else.
func (f Fetch) RepositoryOf() (rollout string, ok bool) {
	return strings.CutPrefix(f.Digest, repositoryPrefix)
}

// MaxSnapshots is the maximum number of snapshots in a BackupResult, and MaxSetAside the maximum number of set-aside folders in a Report.
const MaxSnapshots, MaxSetAside = 200, 20

// BackupResult is what a backup has stored. A task that fails afterwards, while it deletes old snapshots, reports one too.
type BackupResult struct {
	Repository string           `json:"repository"`
	Taken      model.Snapshot   `json:"taken"`
	Snapshots  []model.Snapshot `json:"snapshots,omitempty"` // the most recent of the snapshots that are kept, newest first
	Older      int              `json:"older,omitempty"`     // the number of kept snapshots that are not listed in Snapshots
	Took       time.Duration    `json:"took,omitempty"`
	Shrunk     string           `json:"shrunk,omitempty"` // a warning that the snapshot is less than half as large as an earlier one
	// Oversized says that the snapshot has volumes which other backups leave out, so later ones are not compared with it.
	Oversized bool `json:"oversized,omitempty"`
	// The following fields are set only if Repository.Histories is set.
	Origin restic.Origin `json:"origin,omitzero"`
	Fork   restic.Fork   `json:"fork,omitzero"`

	// The result of a repository check sets only Repository and the following fields.
	Checked bool   `json:"checked,omitempty"`
	Damage  string `json:"damage,omitempty"`
}

// HasRestic is among a host's capabilities while restic is installed there, and HasOldRestic instead if it is too old.
const HasRestic, HasOldRestic Capability = "restic", "old-restic"

const privatePrefix = "private-address="

// PrivateAddress returns the capability with which a keeper reports its host's private address.
func PrivateAddress(ip string) Capability { return Capability(privatePrefix + ip) }

// PrivateAddressOf returns a host's private address, or "" if its keeper has reported none.
func PrivateAddressOf(h model.Host) string {
	for _, c := range h.Capabilities {
		if ip, found := strings.CutPrefix(c, privatePrefix); found && net.ParseIP(ip) != nil {
			return ip
		}
	}
	return ""
}
