// This file defines what the database records about an environment's backups.

package record

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// LastBackup is the column last_backup of forge.environments.
type LastBackup struct {
	Repository string         `json:"repository,omitempty"`
	Taken      model.Snapshot `json:"taken,omitzero"`

	wire.Doubts
	Generation uint64 `json:"generation,omitempty"` // the fleet's generation when the backup in Taken was recorded
	// At is the time at which the backup in the field Taken was requested. It comes from the database's clock, because the host's clock may be wrong.
	At    time.Time     `json:"at,omitzero"`
	Took  time.Duration `json:"took,omitempty"`
	Older int           `json:"older,omitempty"` // the number of older snapshots that are omitted from the list in the column `snapshots`

	Origin restorepoint.Origin `json:"origin,omitzero"` // Origin records where the snapshot Taken belongs in the backup history.
	Fork   restorepoint.Fork   `json:"fork,omitzero"`
	// Overrule is true if the backup history has diverged, and an operator has chosen to keep this side. See wire.Repository.
	Overrule bool `json:"overrule,omitempty"`

	Method string `json:"method,omitempty"` // the BackupMethod of the revision that took the snapshot Taken; "" if unknown
	Drills Drills `json:"drills,omitzero"`
	Log    Log    `json:"log,omitzero"`

	Versioning restic.Versioning `json:"versioning,omitempty"` // that of the bucket, when Taken was stored

	Interim model.Snapshot `json:"interim,omitzero"` // the last interim snapshot
	// Interims lists those that the repository had after it, newest first.
	Interims []model.Snapshot `json:"interims,omitempty"`
	// InterimAnswered is the last wire.Report.InterimDue for which a task was requested.
	InterimAnswered time.Time `json:"interim_answered,omitzero"`

	// SQLite is the number of SQLite databases that a backup has last copied.
	SQLite int `json:"sqlite,omitempty"`

	AfterRestore AfterRestore `json:"after_restore,omitzero"`
	// Asides lists the replaced databases that are still on the server.
	Asides []wire.SavedAside `json:"asides,omitempty"`
	// Restore, Branch and Identity are stored only for a database elsewhere.
	Restore  RestoreSteps `json:"restore,omitzero"`
	Branch   Branch       `json:"branch,omitzero"`
	Identity Identity     `json:"identity,omitzero"`
}

// AfterRestore tracks the two backups that follow a home.Replacement: of the discarded data, and of the restored data.
type AfterRestore struct {
	Rollout   string `json:"rollout"`
	Discarded string `json:"discarded,omitempty"` // the id of the first backup's command
	Snapshot  string `json:"snapshot,omitempty"`  // the snapshot that it has taken
	Failure   string `json:"failure,omitempty"`   // why it has taken none
	Restored  string `json:"restored,omitempty"`  // the id of the second backup's command
	Done      bool   `json:"done,omitempty"`      // whether no more backup is to be requested
}

// OwesBackups reports whether a backup that follows a restore is still to be requested.
func (e *Environment) OwesBackups() bool {
	after := e.LastBackup.AfterRestore
	return e.Home.Replaced != nil && (after.Rollout != e.Home.Replaced.Rollout || !after.Done)
}

// OwesBackupsSQL is OwesBackups as a condition on forge.environments.
const OwesBackupsSQL = `(home ? 'replaced' AND NOT coalesce(last_backup->'after_restore' @>
  jsonb_build_object('rollout', home->'replaced'->'rollout', 'done', true), false))`

// In returns b if it describes the given backup repository, and otherwise an empty record for that repository.
func (b LastBackup) In(repository string) LastBackup {
	if b.Repository != repository {
		return LastBackup{
			Repository: repository, AfterRestore: b.AfterRestore, Restore: b.Restore, Branch: b.Branch,
			Identity: b.Identity,
		}
	}
	return b
}

// After returns a copy of b that is updated with r, the result of a backup or of a check of the backup repository.
func (b LastBackup) After(r wire.BackupResult, generation uint64, requested time.Time) LastBackup {
	b = b.In(r.Repository)
	if r.Checked {
		b.Damage = r.Damage
		return b
	}
	if r.Taken.Database != "" && b.Log.Left.IsZero() {
		b.Log.Left = r.Taken.Time
	}
	b.Taken, b.Took, b.Older, b.Versioning = r.Taken, r.Took, r.Older, r.Versioning
	isDropped := func(s wire.SavedAside) bool { return slices.Contains(r.Dropped, s.Rollout) }
	b.Asides = slices.DeleteFunc(slices.Clone(b.Asides), isDropped)
	b.Generation = generation
	b.At = requested
	b.Origin, b.Fork = r.Origin, r.Fork
	b.Overrule = false
	// Compare the sizes here too, so that a small snapshot never becomes the sound one.
	plausible := !restic.HasShrunk(b.Sound.Bytes, r.Taken.Bytes)
	switch {
	case r.MayShrink:
		b.Sound, b.Shrunk = r.Taken, ""
	case r.Shrunk != "":
		b.Shrunk = r.Shrunk
	case r.Oversized || !plausible:
	case b.Shrunk == "" || b.Sound.ID != "": // A warning that the backup has shrunk is cleared only if there is a good earlier backup to compare with.
		b.Sound = r.Taken
		b.Shrunk = ""
	}
	return b
}

// Accepted returns the record as it is after an operator has confirmed that the last backup is good. The warnings about
// its size, about damage, a failed drill and a diverging history are cleared. The next backup may have any size,
// because the data may have shrunk since the last one. Later backups are compared with it.
func (b LastBackup) Accepted() LastBackup {
	b.Sound = b.Taken
	b.Sound.Bytes = 0
	b.Shrunk, b.Damage, b.Drills.Failure = "", "", ""
	b.Origin.Overrules = b.Origin.Overrules.With(b.Fork.Heads...)
	b.Fork = restorepoint.Fork{}
	b.Overrule = b.Origin.Fleet != ""
	return b
}

// overdueAfter is how late a scheduled backup may be before it counts as overdue.
const overdueAfter = time.Hour

// NewestBackup returns the newest complete snapshot in the environment's present repository, or nil.
func (e *Environment) NewestBackup() *model.Snapshot {
	if b := e.Settings.Backup; b != nil && e.LastBackup.In(b.Repository).Taken.ID != "" {
		return &e.LastBackup.Taken
	}
	return nil
}

// BackupOverdue describes how a running environment has missed its backup schedule, or returns "" if it has not.
func (e *Environment) BackupOverdue(now time.Time) string {
	if e.Settings.Backup == nil || e.Deleted || !e.Serves() {
		return ""
	}
	since, what := e.SetAt, "no backup has succeeded yet"
	if last := e.NewestBackup(); last != nil {
		since, what = cmp.Or(e.LastBackup.At, last.Time), "the last complete backup is "+last.Summary()
	}
	due, err := e.Settings.Backup.Tasks()[model.BackupTask].Next(since)
	patience := overdueAfter
	// A backup is still running. It may be a large one, or it may hang.
	if open := e.OpenStart(model.BackupTask); open != nil && open.State == model.CommandRunning {
		patience += 2 * e.LastBackup.Took
	}
	if err != nil || now.Sub(due) < patience {
		return ""
	}
	return fmt.Sprintf("%s, and one was due at %s", what, due.UTC().Format("2006-01-02 15:04 UTC"))
}
