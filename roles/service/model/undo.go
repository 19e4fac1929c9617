// This file defines the documents with which a migration is undone, and those that say whether data fits a version.

package model

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
)

// These are the errors of an undo.
var (
	ErrNoUndo  = &access.Fault{Status: http.StatusConflict, Code: "FY-SVC-061", Message: "the migration cannot be undone"}
	ErrUndoing = &access.Fault{Status: http.StatusConflict, Code: "FY-SVC-062", Message: "an undo has begun and has not finished"}
)

// UndoPlan says what undoing a migration does.
type UndoPlan struct {
	Meta
	Environment string   `json:"environment"`
	To          string   `json:"to,omitempty"`        // the version to name in order to get this plan, if one is to be named
	Migration   string   `json:"migration,omitempty"` // the rollout that ran the oldest migration that is taken back
	Undoes      []string `json:"undoes,omitempty"`    // the versions whose migrations are taken back, oldest first
	Version     string   `json:"version,omitempty"`   // the version that runs afterwards
	// Backups lists the snapshots that are restored. Every write to their environments since their times is discarded.
	Backups []MigrationBackup `json:"backups,omitempty"`
	Others  []string          `json:"others,omitempty"`  // other environments that use the same data, and lose their writes too
	Remains []string          `json:"remains,omitempty"` // versions after Version whose migrations the snapshots already contain
	// Done is true if the newest migration has already been undone, so that there is nothing to do.
	Done bool `json:"done,omitempty"`
	// Obstacle says why the plan cannot run, and Advice what to do instead.
	Obstacle string `json:"obstacle,omitempty"`
	Advice   string `json:"advice,omitempty"`
	// Lacks lists the permissions that the caller needs and does not have.
	Lacks    []string      `json:"lacks,omitempty"`
	Progress *UndoProgress `json:"progress,omitempty"` // absent until the undo has begun
}

// Effects describes what the plan does, one sentence for each effect.
func (p UndoPlan) Effects() []string {
	effects := []string{fmt.Sprintf("takes back the migration of %s, and runs %s in %s", strings.Join(p.Undoes, " and "), p.Version, p.Environment)}
	for _, b := range p.Backups {
		effects = append(effects, fmt.Sprintf("discards every write to %s since %s (snapshot %s)", b.Environment, b.At.UTC().Format(time.RFC3339), b.Snapshot))
	}
	if len(p.Others) > 0 {
		effects = append(effects, "also discards the writes of "+strings.Join(p.Others, " and ")+" to that data")
	}
	if len(p.Remains) > 0 {
		effects = append(effects, fmt.Sprintf("keeps the earlier migration of %s, which may not fit %s; --to %[2]s takes that back too",
			strings.Join(p.Remains, " and "), p.Version))
	}
	return effects
}

// UndoProgress records how far an undo has come.
type UndoProgress struct {
	ID       string            `json:"id"`
	By       string            `json:"by"`
	Restores map[string]string `json:"restores,omitempty"` // the latest rollout that restores each other environment, by its name
	Closed   bool              `json:"closed,omitempty"`   // whether the step close has run
	Stopped  bool              `json:"stopped,omitempty"`  // whether the application has exited, so that its data may be replaced
	Start    string            `json:"start,omitempty"`    // the latest rollout that starts the old version
}

// UndoStep is one step of an undo. Each may be repeated, and is refused until the one before it has taken effect.
type UndoStep string

// These are the steps of an undo, in order. Between UndoClose and UndoRestore, the client stops the environment.
const (
	UndoDownload UndoStep = "download" // records the plan, and downloads the snapshots while the site serves
	UndoClose    UndoStep = "close"    // shows the maintenance page
	UndoRestore  UndoStep = "restore"  // backs up the present data, and replaces it
	UndoStart    UndoStep = "start"    // starts the old version without its migration
	UndoOpen     UndoStep = "open"     // opens the site, requests a backup of the restored data, and finishes the undo
	UndoCancel   UndoStep = "cancel"   // gives the undo up, and leaves the site and the data as they are
)

// UndoRequest asks for one step of an undo.
type UndoRequest struct {
	Step UndoStep `json:"step"`
	To   string   `json:"to,omitempty"` // the version to return to; defaults to the one before the newest migration
	// Migration is the field of that name in the plan that the user has confirmed. The request is refused if the plan is now another.
	Migration  string `json:"migration"`
	SkipBackup bool   `json:"skip_backup,omitempty"` // replace the present data without backing it up
}

// HasDownloaded reports whether the restore of an undo has its snapshot, and has not failed.
func (r Rollout) HasDownloaded() bool {
	held := slices.ContainsFunc(r.Phases, func(p PhaseStart) bool { return p.Phase == Hold })
	return r.State == Live || r.State == Running && held && r.Phase != Revert
}

// Mismatch says that restored data has other migrations than the version that uses it.
type Mismatch struct {
	Data    string `json:"data"`    // the environment that holds the data
	Version string `json:"version"` // the version that is live, or was live last
	// Behind is true if the data lacks the migration of Version. Otherwise it has a later migration.
	Behind    bool   `json:"behind,omitempty"`
	Migration string `json:"migration,omitempty"` // the version of the newest migration in the data, if that is known
	Fits      string `json:"fits,omitempty"`      // a version that has been live and fits the data, if there is one
	// FailedWatch is true if Fits has failed its watch period, so that it is not advised.
	FailedWatch bool `json:"failed_watch,omitempty"`
	// TakenBack is true if the snapshot lacks the migration although it was taken after it. Somebody had then undone that migration.
	TakenBack bool `json:"taken_back,omitempty"`
	// Undone is true if an undo has taken Version back, perhaps in another environment with the same data.
	Undone bool `json:"undone,omitempty"`
}

// Explain describes the mismatch of an environment. Each way out is a sentence that ends in a command.
func (m Mismatch) Explain(environment string) (problem string, ways []string) {
	if m.Undone {
		problem = fmt.Sprintf("the migration of %s was undone in %s, so that data may not fit %s",
			m.Version, m.Data, environment)
	} else if m.Behind {
		problem = fmt.Sprintf("the data of %s lacks the migration of %s, so it may not fit %s", m.Data, m.Version, environment)
		ways = append(ways, fmt.Sprintf("to run that migration: forgeyard env deploy %s %s --wait", environment, m.Version))
	} else {
		problem = fmt.Sprintf("the data of %s has the migration of %s, so it may not fit %s in %s", m.Data, m.Migration, m.Version, environment)
	}
	if m.Fits != "" && !m.FailedWatch {
		ways = append(ways, fmt.Sprintf("to run the version that fits the data: forgeyard env rollback %s --to %s --wait", environment, m.Fits))
	} else if m.Undone {
		ways = append(ways, "ship a fix of "+m.Version+"; see: forgeyard env history "+environment)
	} else if !m.Behind {
		ship := "ship that version or its fix"
		if m.FailedWatch {
			ship = "ship a fix of " + m.Fits
		}
		ways = append(ways, ship+", or restore an older snapshot; see: forgeyard env backup "+m.Data+" --list")
	}
	if m.TakenBack && !m.Undone {
		problem += "; that migration had been taken back"
		slices.Reverse(ways)
	}
	if m.FailedWatch {
		problem += "; " + m.Fits + " fits that data, but has failed its watch"
	}
	return problem, ways
}
