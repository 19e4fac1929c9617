// This file defines what the database records about an environment's drills, and decides when the next one is due.

package record

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	// drillWeek begins a week of drills. That is days away from the weekly check, which rewrites the repository's files.
	drillWeek = "0 3 * * 3"
	// drillRetry is the pause after a drill that has not passed. It is less than a day, so that a daily backup is followed by the next attempt.
	drillRetry = 20 * time.Hour
	// missedWeeks is the time from a first missed drill to that of the third week.
	missedWeeks = 13 * 24 * time.Hour
)

// Drills is the part of LastBackup that describes drills.
type Drills struct {
	Passed  *model.Drill `json:"passed,omitempty"`
	Failure string       `json:"failure,omitempty"` // cleared when a drill passes
	// Skipped says why the last attempt had no result. SkippedSince is the first of the attempts since the last result.
	Skipped      string    `json:"skipped,omitempty"`
	SkippedSince time.Time `json:"skipped_since,omitzero"`
	TriedAt      time.Time `json:"tried_at,omitzero"`
	Method       string    `json:"method,omitempty"`   // the BackupMethod of the last attempt
	Settings     string    `json:"settings,omitempty"` // Log.Settings at the last attempt
}

// After returns d updated with a drill that has ended at the given time. `passed` is the host's result, or nil.
func (d Drills) After(c model.Command, passed *model.Drill, method string, now time.Time) Drills {
	next := Drills{Passed: d.Passed, TriedAt: now, Method: method}
	switch {
	case c.State == model.CommandSucceeded && passed != nil:
		next.Passed = &model.Drill{Snapshot: passed.Snapshot, Took: passed.Took, At: now, Proof: passed.Proof}
	case c.State == model.CommandFailed:
		next.Failure = c.Reason
	default:
		next.Failure, next.Skipped, next.SkippedSince = d.Failure, c.Reason, cmp.Or(d.SkippedSince, now)
	}
	return next
}

// MissedWeeks reports whether three weeks in a row have had no drill, although it was tried.
func (d Drills) MissedWeeks() bool {
	return d.Skipped != "" && d.TriedAt.Sub(d.SkippedSince) >= missedWeeks
}

// BackupMethod returns a digest of what decides whether a rollout's revision can restore its snapshots: its image and its backup's commands.
// The replay of a WAL also depends on the server's flags.
func BackupMethod(r *Rollout) string {
	image := r.Revision.Service.Image + r.Revision.ImageDigest
	if !r.Revision.Pull { // The image is among the release's files.
		image = r.FilesDigest
	}
	steps, _ := json.Marshal(r.Revision.Service.Backup) // Marshal cannot fail for strings and booleans.
	if s := r.Revision.Service; s.HasLog() {
		steps = fmt.Appendf(steps, "%q %q", s.Run, s.Args)
	}
	return fmt.Sprintf("%.8x", sha256.Sum256(append(steps, image...)))
}

// Drills returns the record of the drills in the environment's present repository.
func (e *Environment) Drills() Drills {
	if e.Settings.Backup == nil {
		return Drills{}
	}
	return e.LastBackup.In(e.Settings.Backup.Repository).Drills
}

// DrillsWeekly reports whether the environment has drills by schedule.
func (e *Environment) DrillsWeekly() bool {
	if !e.Settings.Backup.Drills() || e.Deleted || !e.Serves() {
		return false
	}
	return e.HasDatabase(e.Live.Revision.Service) && e.Live.Revision.Service.DrillObstacle() == ""
}

// HasDatabase reports whether the environment's snapshots hold a dump of the service s, or SQLite databases.
func (e *Environment) HasDatabase(s model.Service) bool { return s.Backup.Loads() || e.HasSQLite() }

// HasSQLite reports whether a backup has found SQLite databases in the environment's volumes.
func (e *Environment) HasSQLite() bool { return e.NewestBackup() != nil && e.LastBackup.SQLite > 0 }

// MayLoadAhead reports whether a restore may load a revision's dump into a second server, which has no network.
// A service's own load command may need the network, so it must have passed a drill.
func (e *Environment) MayLoadAhead(r model.Revision) bool {
	s := r.Service
	if !s.Backup.Loads() || s.DrillObstacle() != "" {
		return false
	}
	if s.Backup.Kind != "" {
		return true
	}
	d := e.Drills()
	proven := d.Passed != nil && d.Passed.At.Equal(d.TriedAt)
	return proven && e.Served != nil && e.Served.Revision.ID == r.ID && d.Method == BackupMethod(e.Served)
}

// DrillDue reports whether the schedule asks for a drill now. After a change of the BackupMethod it waits for the next
// backup, because the new load need not read the old dump.
func (e *Environment) DrillDue(now time.Time) bool {
	if !e.DrillsWeekly() || e.NewestBackup() == nil {
		return false
	}
	d, method := e.Drills(), BackupMethod(e.Live)
	week, err := model.Task{Cron: drillWeek, Zone: e.Settings.Backup.Zone}.Next(d.TriedAt)
	switch {
	case e.LastBackup.Method != method:
		return false
	case d.Method != method, d.TriedAt.After(now): // The clock was ahead at the last attempt.
		return true
	case d.Settings != e.LastBackup.Log.Settings:
		return true
	case d.Failure != "" || d.Skipped != "":
		return now.Sub(d.TriedAt) >= drillRetry
	}
	return err == nil && !now.Before(week)
}

// NextDrill returns when the next week of drills begins, or nil if they run only on request.
func (e *Environment) NextDrill(now time.Time) *time.Time {
	if !e.DrillsWeekly() {
		return nil
	}
	if at, err := (model.Task{Cron: drillWeek, Zone: e.Settings.Backup.Zone}).Next(now); err == nil {
		return &at
	}
	return nil
}

// DrillStatus returns the drills as the API shows them. It returns nil for plain files that have had none.
func (e *Environment) DrillStatus() *model.DrillStatus {
	d := e.Drills()
	hasDatabase := e.Served != nil && e.HasDatabase(e.Served.Revision.Service)
	if e.Settings.Backup == nil || !hasDatabase && d.TriedAt.IsZero() {
		return nil
	}
	return &model.DrillStatus{Scheduled: e.DrillsWeekly(), Passed: d.Passed, Failure: d.Failure, Skipped: d.Skipped}
}
