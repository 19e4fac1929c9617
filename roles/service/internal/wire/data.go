// This file defines the parts of orders and reports that concern an environment's data: its home, its backups, and
// restores and moves.

package wire

import (
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Home says which host holds an environment's data. Each host keeps the Home with the highest Number in a file next to its volumes,
// and includes it in its reports. A host runs the service only if that Home names the host itself (Here), or names no host.
type Home struct {
	Number  uint64 `json:"number"`
	Host    string `json:"host,omitempty"`    // the home host, or "" if the environment no longer has one
	Here    bool   `json:"here,omitempty"`    // true if Host is the host that receives this message
	Rollout string `json:"rollout,omitempty"` // the last restore or move that went live
	// Stored is true if the home host has confirmed earlier that it saved this Home record. If the record
	// is missing there now, the host has lost its disk.
	Stored bool `json:"stored,omitempty"`
	// Restored is true if Host became the home through the restore or move named by Rollout. Host must then have either
	// this Home record or the restored volumes. If it has neither, it has lost its disk.
	Restored bool `json:"restored,omitempty"`
}

// Restore tells a host to replace its volumes with a backup during a rollout. To reach the step Ready, the host downloads the backup.
// To reach the step Applied, it stops the service, swaps the volumes, starts the candidate with its port closed, and loads any dump.
// The swap becomes final when the host receives a Home that names this rollout. Otherwise the host puts the old volumes back.
type Restore struct {
	Snapshot string `json:"snapshot,omitempty"` // the id of a snapshot or a moment; "" means the newest
	// Move is true if the data is being moved from another host. Snapshot is then empty until the rollout
	// reaches the step Ready, because the old host has to take the snapshot first.
	Move bool `json:"move,omitempty"`
	// LoadsAhead lets the host load the dump into a second server to reach the step Ready, while the service runs.
	LoadsAhead bool `json:"loads_ahead,omitempty"`
	// Prepared names an earlier rollout that has reached Ready with this snapshot. The host uses its files if it still
	// has them; see Order.Prepared.
	Prepared string `json:"prepared,omitempty"`
	// KeepsNewFiles is set for an undo. If the snapshot has SQLite databases, the files that were added since stay.
	KeepsNewFiles bool `json:"keeps_new_files,omitempty"`
	// Newest asks for every write that the repository has in place of the last backup, because the data is lost.
	Newest bool `json:"newest,omitempty"`
	// EndOfLog and LastInterim mean the same for a PostgreSQL and for files. The previous release knows only those.
	EndOfLog    bool `json:"end_of_log,omitempty"`
	LastInterim bool `json:"last_interim,omitempty"`
	// RecordsSwitch makes the host record in the bucket that the data was replaced. It needs feature version 14.
	RecordsSwitch bool `json:"records_switch,omitempty"`
}

// Target returns the data that a restore asks for.
func (r Restore) Target() restorepoint.Target {
	switch {
	case r.Snapshot != "":
		return restorepoint.Named(r.Snapshot)
	case r.Newest || r.EndOfLog || r.LastInterim:
		return restorepoint.Newest()
	}
	return restorepoint.LastBackup()
}

// A second server, for a drill or a restore, needs at least ScratchMemory, and must leave SpareMemory to the services.
const ScratchMemory, SpareMemory = 256 << 20, 64 << 20

// HandoverStep is the progress of the old home host in handing the data over to another host.
type HandoverStep string

// These are the steps, in order, by which a host hands an environment's data over to another host.
const (
	Copied  HandoverStep = "copied"  // the backup repository has most of the files, and the service still runs
	Stopped HandoverStep = "stopped" // the service has stopped, and stays stopped, even across a reboot, until the coordinator starts it
)

// Handover tells an environment's old home host which step to take, while the data is restored or moved to another host.
type Handover struct {
	Rollout string       `json:"rollout"`
	Step    HandoverStep `json:"step"`
	Backup  bool         `json:"backup,omitempty"` // whether to back up all volumes after stopping the service
}

// HandoverReport reports the old home host's progress in a restore or a move.
type HandoverReport struct {
	Rollout  string       `json:"rollout"`
	Step     HandoverStep `json:"step,omitempty"`
	Snapshot string       `json:"snapshot,omitempty"` // the backup that was taken after the service stopped
	Failure  string       `json:"failure,omitempty"`
	Bytes    int64        `json:"bytes,omitempty"` // the size of the volumes on disk when they were first copied
}

// Repository is what a host needs to run restic. It holds secrets, so the host asks for it each time and never stores it.
type Repository struct {
	model.Backup
	Of     string            `json:"of"`     // the environment to which the snapshots belong
	Values map[string]string `json:"values"` // the values of the stored secrets, by name

	Origin restorepoint.Origin `json:"origin,omitzero"` // the new snapshot's position in the backup history
	// Extra is true if the backup was requested by a user without permission to delete backups. Retention counts such backups separately.
	Extra    bool           `json:"extra,omitempty"`
	Last     model.Snapshot `json:"last,omitzero"`      // the newest backup that the fleet's database knows of
	Restored bool           `json:"restored,omitempty"` // true if the fleet's database has been restored since Last was recorded
	Doubts

	// Recorded is the origin of the last backup (Last).
	Recorded restorepoint.Origin `json:"recorded,omitzero"`
	// Overrule is true if an operator has accepted this fleet's backup history since the backup in Last was
	// taken. The accepted history takes precedence over all conflicting ones, including those not detected yet.
	Overrule bool `json:"overrule,omitempty"`
	// Loaded is the RestoreOutcome.Origin of a database elsewhere that was restored in this generation.
	Loaded restorepoint.Origin `json:"loaded,omitzero"`

	// The following are set for a backup.
	Migrations string   `json:"migrations,omitempty"` // the marks that the snapshot gets; see model.Snapshot
	Pinned     []string `json:"pinned,omitempty"`     // the snapshots that an undo may need, and the last one that a drill has restored

	// These are set for model.BackupPointTask: the time by the database's clock, and the mark of the next migration.
	Now  time.Time `json:"now,omitzero"`
	Note string    `json:"note,omitempty"`

	// Discarded makes a backup copy the folders that a restore has set aside, instead of the present data.
	Discarded *Discarded `json:"discarded,omitempty"`
	// Expired lists the replaced databases elsewhere that a backup drops, provided that it finds their snapshots.
	Expired []SavedAside `json:"expired,omitempty"`
	// Replays is always true, because the previous release's keepers ask for a [Replay] only then.
	Replays bool `json:"replays,omitempty"`
	// Identity is set for a database elsewhere.
	Identity *IdentityCheck `json:"identity,omitempty"`
	// Restore is set for model.RestoreTask.
	Restore *RestoreStep `json:"restore,omitempty"`
}

// Expectation returns what the fleet has recorded about the backups in the repository.
func (r Repository) Expectation() restorepoint.Expectation {
	return restorepoint.Expectation{
		Origin: r.Origin, Last: r.Last.ID, LastTime: r.Last.Time, Recorded: r.Recorded, Restored: r.Restored,
	}
}

// Discarded identifies the data that a restore has replaced.
type Discarded struct {
	Rollout string    `json:"rollout"`
	Version string    `json:"version"` // the version that had used the data
	At      time.Time `json:"at"`      // when the restore began to replace it
}

// Doubts holds the warnings about a backup repository, such as a failed check or a much smaller
// backup. Old backups are not deleted until every warning is resolved or a user has accepted it.
type Doubts struct {
	Sound  model.Snapshot `json:"sound,omitzero"`   // the newest backup that was not suspiciously small
	Shrunk string         `json:"shrunk,omitempty"` // set if a backup is less than half the size of the snapshot in Sound
	Damage string         `json:"damage,omitempty"` // why the last check of the backup repository failed
}

// IsAccepted reports whether a user has accepted the present data since the last backup. The size of Sound is then 0.
func (d Doubts) IsAccepted() bool { return d.Sound.ID != "" && d.Sound.Bytes == 0 }

// Problem describes why an environment's backups may be unreliable, and what to do about it. It returns "" if there is no problem.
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

// ForkAdvice returns advice for a backup repository that also has backups from a diverged history,
// such as a restored copy of the fleet. It returns "" if there are no such backups.
func ForkAdvice(f restorepoint.Fork, environment string) string {
	if f.Description == "" {
		return ""
	}
	return fmt.Sprintf("%s; stop that copy, and if this fleet is the real one, run: forgeyard env backup %s --accept", f.Description, environment)
}

// repositoryPrefix at the start of Fetch.Digest marks a request for a backup Repository instead of a file. Restores and moves use it.
const repositoryPrefix = "repository:"

// FetchRepository returns a host's request for the settings of the backup repository that a rollout
// uses. A host may ask only about a rollout that appears in its orders.
func FetchRepository(environment, rollout string) Fetch {
	return Fetch{Environment: environment, Digest: repositoryPrefix + rollout}
}

// RepositoryOf reports in ok whether f requests a rollout's backup repository. If so, it also returns the rollout's id.
func (f Fetch) RepositoryOf() (rollout string, ok bool) {
	return strings.CutPrefix(f.Digest, repositoryPrefix)
}

// MaxSnapshots is the maximum number of snapshots in a BackupResult, and MaxSetAside the maximum number of set-aside folders in a Report.
const MaxSnapshots, MaxSetAside = 200, 20

// BackupResult describes the snapshot that a backup has stored. It is reported even if the backup then fails to delete old snapshots.
type BackupResult struct {
	Repository string           `json:"repository"`
	Taken      model.Snapshot   `json:"taken"`
	Snapshots  []model.Snapshot `json:"snapshots,omitempty"` // the most recent of the snapshots that are kept, newest first
	Older      int              `json:"older,omitempty"`     // the number of kept snapshots that are not listed in Snapshots
	Took       time.Duration    `json:"took,omitempty"`
	Shrunk     string           `json:"shrunk,omitempty"` // a warning that the snapshot is less than half as large as an earlier one
	// Oversized is true if this backup snapshot includes volumes that are normally excluded. Such a
	// snapshot is not used as the baseline for the Shrunk warning.
	Oversized bool `json:"oversized,omitempty"`
	// MayShrink is true if the service says that its size varies. The snapshot then counts as sound, whatever its size.
	MayShrink bool `json:"may_shrink,omitempty"`
	// SQLite is the number of SQLite databases in the snapshot.
	SQLite int                 `json:"sqlite,omitempty"`
	Origin restorepoint.Origin `json:"origin,omitzero"`
	Fork   restorepoint.Fork   `json:"fork,omitzero"`
	// Versioning is that of the repository's bucket.
	Versioning restic.Versioning `json:"versioning,omitempty"`
	// Dropped lists the rollouts of Repository.Expired whose databases are gone.
	Dropped []string `json:"dropped,omitempty"`

	// The result of a repository check sets only Repository and the following fields.
	Checked bool   `json:"checked,omitempty"`
	Damage  string `json:"damage,omitempty"`

	// The result of a drill sets only Repository and, if the drill has passed, this field without its time.
	Drill *model.Drill `json:"drill,omitempty"`
	// The result of model.RestoreTask sets only Repository and this field.
	Restore *RestoreOutcome `json:"restore,omitempty"`

	// The result of an interim backup sets only Repository, this field, and Snapshots with the interim ones.
	Interim *model.Snapshot `json:"interim,omitempty"`

	// Log may be added to the result of a backup. A base or a restore point sets only Repository and this field.
	Log *LogResult `json:"log,omitempty"`

	// Identity may be added to the result of a backup, a drill or a load of a database elsewhere.
	Identity *IdentityReport `json:"identity,omitempty"`
}

// HasRestic is the capability of a host on which a supported version of restic is installed. A host
// whose restic is too old reports HasOldRestic instead.
const HasRestic, HasOldRestic Capability = "restic", "old-restic"

const privatePrefix = "private-address="

// PrivateAddress encodes a host's private IP address as a Capability, which is how a keeper reports it.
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
