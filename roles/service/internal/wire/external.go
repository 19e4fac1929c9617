// This file defines the steps of a restore of a database elsewhere. Each is one run of model.RestoreTask, on any host.

package wire

import (
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// RestoreAction is what one run of model.RestoreTask does. Each may be repeated, or run late, without harm.
type RestoreAction string

// These are the actions of a restore of a database elsewhere.
const (
	LoadDatabase   RestoreAction = "load"   // load a snapshot into a second database on the server
	SwitchDatabase RestoreAction = "switch" // give the second database the name of the present one
	// DropDatabase deletes the second database unless it was switched to. Afterwards no switch can succeed.
	DropDatabase RestoreAction = "drop"
)

// RestoreStep is the request for one run of model.RestoreTask.
type RestoreStep struct {
	Rollout  string        `json:"rollout"`
	Action   RestoreAction `json:"action"`
	Snapshot string        `json:"snapshot,omitempty"` // "" means the newest complete one
	IfEmpty  bool          `json:"if_empty,omitempty"` // leave a database alone that has tables
	Loaded   Databases     `json:"loaded,omitzero"`    // the result of LoadDatabase
	// Contents is the snapshot that LoadDatabase has loaded. The switch records it in the database's id.
	Contents model.Snapshot `json:"contents,omitzero"`
}

// Databases identifies the two databases of a restore. The switch lies outside of the coordinator's fence, so it
// renames nothing unless it finds these OIDs.
type Databases struct {
	Old uint32 `json:"old,omitempty"` // 0 if the server had no database of the application's name
	New uint32 `json:"new,omitempty"`
}

// RestoreOutcome is the result of a RestoreStep. A step that has failed sets at most the first three fields.
type RestoreOutcome struct {
	// Interrupted is true if the server could not be reached, or has restarted or failed over meanwhile.
	Interrupted bool `json:"interrupted,omitempty"`
	// Disputed is true if the check of the database's identity has refused the restore, before anything was created.
	Disputed bool `json:"disputed,omitempty"`
	// Survived is true if RestoreStep.IfEmpty has found tables.
	Survived bool           `json:"survived,omitempty"`
	Snapshot model.Snapshot `json:"snapshot,omitzero"`
	Loaded   Databases      `json:"loaded,omitzero"`
	// Origin is the point at which the backups of the loaded database branch off. It is set only after a recovery of
	// the fleet, while the next backup would begin a history.
	Origin restorepoint.Origin `json:"origin,omitzero"`
	// Switched is true if the restored database has the application's name. Aside is then the name of the old one.
	Switched bool   `json:"switched,omitempty"`
	Aside    string `json:"aside,omitempty"`
	Warning  string `json:"warning,omitempty"`
}

// AsideStays is how long data that a restore has set aside stays after its backup.
const AsideStays = 7 * 24 * time.Hour

// SavedAside records that the repository has listed a complete snapshot of the database that a restore has replaced.
type SavedAside struct {
	Rollout  string    `json:"rollout"`
	Snapshot string    `json:"snapshot"`
	At       time.Time `json:"at"`
}
