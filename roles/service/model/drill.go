// This file defines the drill, which proves a backup by restoring its newest snapshot beside the live service.

package model

import (
	"fmt"
	"strings"
	"time"
)

// Drill is a drill that has passed.
type Drill struct {
	Snapshot Snapshot  `json:"snapshot"`
	At       time.Time `json:"at"`   // when it ended
	Took     Duration  `json:"took"` // from the start of the download to the end of the check
	// Proof says what the drill has done after its download. It is nil for a drill that was stored before feature
	// version 12.
	Proof *DrillProof `json:"proof,omitempty"`
}

// DrillProof lists the steps that a drill has passed after its download. Without any, it has shown only that the
// snapshot can be read.
type DrillProof struct {
	SQLite  int  `json:"sqlite,omitempty"`  // the number of SQLite databases that are sound
	Started bool `json:"started,omitempty"` // the service has started on the data
	Loaded  bool `json:"loaded,omitempty"`  // the dump was loaded
	// Replayed is true if the newest base and its whole log were restored too, up to the start of that replay.
	Replayed bool `json:"replayed,omitempty"`
	Checked  bool `json:"checked,omitempty"` // the check of the backup's kind, or the service's own, has passed
}

// Summary says in a few words what a drill has proved.
func (p DrillProof) Summary() string {
	var steps []string
	switch {
	case p.SQLite == 1:
		steps = append(steps, "its SQLite database is sound")
	case p.SQLite > 1:
		steps = append(steps, fmt.Sprintf("its %d SQLite databases are sound", p.SQLite))
	}
	if p.Started {
		steps = append(steps, "the service has started")
	}
	if p.Loaded {
		steps = append(steps, "the dump was loaded")
	}
	if p.Replayed {
		steps = append(steps, "the WAL was replayed to its end")
	}
	if p.Checked {
		steps = append(steps, "the check has passed")
	}
	if len(steps) == 0 {
		return "its files were only downloaded, so their content is unchecked"
	}
	return strings.Join(steps, ", ")
}

// DrillStatus says what the drills of an environment have shown.
type DrillStatus struct {
	Scheduled bool   `json:"scheduled,omitempty"` // drills run weekly
	Passed    *Drill `json:"passed,omitempty"`    // the last drill that passed
	Failure   string `json:"failure,omitempty"`   // why a later drill failed
	Skipped   string `json:"skipped,omitempty"`   // why the last attempt has neither passed nor failed
}

// Summary describes the status in one line. `since` says how long ago a time was.
func (s DrillStatus) Summary(since func(time.Time) string) string {
	text := "never restored"
	if p := s.Passed; p != nil {
		text = fmt.Sprintf("snapshot %s was restored %s, in %s", p.Snapshot.ID, since(p.At), time.Duration(p.Took).Round(time.Second))
		if p.Proof != nil && *p.Proof == (DrillProof{}) {
			text += "; " + p.Proof.Summary()
		}
	}
	switch {
	case s.Failure != "":
		return "the last drill failed; " + text
	case s.Skipped != "":
		return text + "; the last drill was skipped: " + s.Skipped
	}
	return text
}

// DrillStarts reports whether a drill starts the service. It does not start an application on its plain files, because that would need its database.
func (s Service) DrillStarts() bool {
	onlyWorkers := len(s.Processes) > 0 && !s.HasWeb()
	return s.HasProcess() && !onlyWorkers && (s.Backup.Loads() || s.Image != "" && s.IsDatabase())
}

// DrillObstacle says why the service can have no drill, or returns "".
func (s Service) DrillObstacle() string {
	if s.Image == "" && (s.Backup.Loads() || len(s.Backup.Check) > 0) {
		return "a drill runs load and check only in an image, because only a container keeps them from the live volumes and the network"
	}
	return ""
}
