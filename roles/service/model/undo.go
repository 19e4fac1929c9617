// This file defines the documents with which a migration is undone.

package model

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/transport/units"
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

	// Kept lists the used environments that keep their newer data, such as a queue.
	Kept []string `json:"kept,omitempty"`
	// LoadsLate lists the environments whose dumps can be loaded only after the site has closed.
	LoadsLate []string `json:"loads_late,omitempty"`
	// Room gives, for each database elsewhere, the bytes that a second database needs on its server.
	Room map[string]int64 `json:"room,omitempty"`
	// Absent lists the application's hosts that cannot be reached.
	Absent []string `json:"absent,omitempty"`
	// Discarded says where the data is that the undo has replaced.
	Discarded []Discarded `json:"discarded,omitempty"`

	// Migrates is true if the restored data lacks the migration of Version, so that the undo runs it.
	Migrates bool `json:"migrates,omitempty"`
	// Scheduled lists the environments that have no snapshot from just before the migration. Their entry in Backups is
	// the last earlier one.
	Scheduled []string `json:"scheduled,omitempty"`
	// SQLite lists the restored environments with SQLite databases. They keep the files that were added since.
	SQLite []string `json:"sqlite,omitempty"`
	// Returns lists those of Others that cannot start again as they are.
	Returns []Return `json:"returns,omitempty"`
}

// Return says how another application on the same data starts again after an undo.
type Return struct {
	Environment string `json:"environment"`
	Version     string `json:"version"`
	Migrates    bool   `json:"migrates,omitempty"` // whether the migration of Version runs again
}

// Subject names what loses its newer writes when the undo restores a backup.
func (p UndoPlan) Subject(b MigrationBackup) string {
	if slices.Contains(p.SQLite, b.Environment) {
		return "the SQLite databases of " + b.Environment
	}
	return b.Environment
}

func (p UndoPlan) describe(b MigrationBackup) string {
	since := b.At.UTC().Format(time.RFC3339)
	effect := fmt.Sprintf("discards every write to %s since %s (snapshot %s)", b.Environment, since, b.Snapshot)
	if slices.Contains(p.SQLite, b.Environment) {
		effect = fmt.Sprintf("sets %s back to %s (snapshot %s), and keeps the files that were added since",
			p.Subject(b), since, b.Snapshot)
	}
	if slices.Contains(p.Scheduled, b.Environment) {
		effect += "; that is the last earlier snapshot, because there is none from just before the migration, " +
			"so writes from before the migration are lost too"
	}
	return effect
}

// Effects describes what the plan does, one sentence for each effect.
func (p UndoPlan) Effects() []string {
	effects := []string{fmt.Sprintf("takes back the migration of %s, and runs %s in %s", strings.Join(p.Undoes, " and "), p.Version, p.Environment)}
	for _, b := range p.Backups {
		effects = append(effects, p.describe(b))
	}
	if p.Migrates {
		effects = append(effects, "runs the migration of "+p.Version+" again, because that data lacks it")
	}
	if len(p.Others) > 0 {
		effects = append(effects, "also discards the writes of "+strings.Join(p.Others, " and ")+
			" to that data, and stops every application on it for the switch")
	}
	for _, r := range p.Returns {
		if r.Migrates {
			effects = append(effects, fmt.Sprintf("runs the migration of %s in %s again", r.Version, r.Environment))
		} else {
			effects = append(effects,
				fmt.Sprintf("takes %s back to %s, which fits that data", r.Environment, r.Version))
		}
	}
	if len(p.Kept) > 0 {
		effects = append(effects, "leaves "+strings.Join(p.Kept, " and ")+
			" with newer data, which may refer to rows that are discarded, and takes no migration back there")
	}
	if len(p.Absent) > 0 {
		effects = append(effects, "cannot stop the application on "+strings.Join(p.Absent, " and ")+
			", where it goes on writing if that host is only cut off from the fleet")
	}
	if len(p.Remains) > 0 {
		effects = append(effects, fmt.Sprintf("keeps the earlier migration of %s, which may not fit %s; --to %[2]s takes that back too",
			strings.Join(p.Remains, " and "), p.Version))
	}
	return effects
}

// Order describes when the site is closed.
func (p UndoPlan) Order() string {
	order := p.order()
	for _, name := range names(p.Room) {
		order += fmt.Sprintf("; the server of %s needs room for a second database, about %s",
			name, units.Bytes(p.Room[name]))
	}
	return order
}

func (p UndoPlan) order() string {
	if len(p.LoadsLate) > 0 {
		return "the site refuses writes at once, shows its pages during the download, and is closed while " +
			strings.Join(p.LoadsLate, " and ") + " loads its dump"
	}
	return "the site refuses writes at once, shows its pages while the old data is prepared, " +
		"and closes only for the switch"
}

// Losses returns the backups to whose times the undo has really set data back.
func (p UndoPlan) Losses() []MigrationBackup {
	return slices.DeleteFunc(slices.Clone(p.Backups), func(b MigrationBackup) bool {
		return p.Progress == nil || p.Progress.Replaced[b.Environment] == ""
	})
}

// UndoProgress records how far an undo has come.
type UndoProgress struct {
	ID       string            `json:"id"`
	By       string            `json:"by"`
	Restores map[string]string `json:"restores,omitempty"` // the latest rollout that restores each other environment, by its name
	Closed   bool              `json:"closed,omitempty"`   // whether the step close has run
	Stopped  bool              `json:"stopped,omitempty"`  // whether the application has exited, so that its data may be replaced
	Start    string            `json:"start,omitempty"`    // the latest rollout that starts the old version

	// Phase is set if the DeploymentCoordinator carries the undo out. Only then are the following fields set.
	Phase   UndoPhase `json:"phase,omitempty"`
	BeganAt time.Time `json:"began_at,omitzero"`
	Since   time.Time `json:"since,omitzero"`    // when Phase began
	Waiting string    `json:"waiting,omitempty"` // what Phase waits for
	Check   string    `json:"check,omitempty"`   // the rollout that puts the old version on the hosts beforehand
	Stop    string    `json:"stop,omitempty"`    // the rollout that stops the application
	// Checks names the rollout that is like Check, for each other application that starts again in another way.
	Checks map[string]string `json:"checks,omitempty"`
	// Replaced names the rollout that has replaced the data of an environment, by that environment's name.
	Replaced    map[string]string `json:"replaced,omitempty"`
	CancelledBy string            `json:"cancelled_by,omitempty"`
	// Failure says why the undo is given up, or why it cannot go on by itself. Log has the failed command's last lines.
	Failure    string      `json:"failure,omitempty"`
	Log        []string    `json:"log,omitempty"`
	Outcome    UndoOutcome `json:"outcome,omitempty"` // set once the undo is over
	FinishedAt time.Time   `json:"finished_at,omitzero"`
}

// NeedsHelp reports whether the undo has replaced data, and cannot finish without a person.
func (p UndoProgress) NeedsHelp() bool {
	return p.Outcome == "" && p.Failure != "" && p.Phase != UndoAborting && p.Phase != UndoResuming
}

// Activity says in a few words what the undo is doing, and whether visitors notice it.
func (p UndoProgress) Activity() string {
	switch {
	case p.Phase == UndoAborting || p.Phase == UndoResuming:
		return "giving up"
	case p.Closed:
		return "the site is closed"
	}
	return "the site is read-only"
}

// UndoPhase is the stage that an undo is in.
type UndoPhase string

// These are the phases of an undo. The first five follow each other, and any of them may be followed by UndoAborting.
const (
	UndoPreparing UndoPhase = "prepare" // the hosts get the old version and the old data, while the site is read-only
	UndoClosing   UndoPhase = "close"   // the hosts begin to show the maintenance page
	UndoStopping  UndoPhase = "stop"    // the applications on the data exit
	UndoSwitching UndoPhase = "switch"  // the prepared data takes the place of the present data
	UndoStarting  UndoPhase = "start"   // the old version starts
	UndoAborting  UndoPhase = "abort"   // the undo's rollouts are reverted, as far as they can be
	UndoResuming  UndoPhase = "resume"  // no data was replaced, so the application starts as it was
	UndoStuck     UndoPhase = "stuck"   // some data was replaced, and the undo must be repeated or cancelled
)

// UndoOutcome says how an undo has ended.
type UndoOutcome string

// These are the outcomes of an undo.
const (
	UndoFinished  UndoOutcome = "finished"  // the old version serves on the old data
	UndoCancelled UndoOutcome = "cancelled" // it was given up, and nothing has changed
	UndoFailed    UndoOutcome = "failed"    // it could not be done, and nothing has changed
	UndoAbandoned UndoOutcome = "abandoned" // it was given up after it had replaced data, so the site stays closed
)

// UndoStep is a request about an undo. Each may be repeated.
type UndoStep string

// These are the requests about an undo that the DeploymentCoordinator carries out.
const (
	UndoRun       UndoStep = "run"       // begins the undo, or continues one that needs help
	UndoInterrupt UndoStep = "interrupt" // like UndoCancel, but does nothing once the switch has begun
	UndoCancel    UndoStep = "cancel"    // gives the undo up
)

// UndoRequest asks for one step of an undo.
type UndoRequest struct {
	Step UndoStep `json:"step"`
	To   string   `json:"to,omitempty"` // the version to return to; defaults to the one before the newest migration
	// Migration is the field of that name in the plan that the user has confirmed. The request is refused if the plan is now another.
	Migration  string `json:"migration"`
	SkipBackup bool   `json:"skip_backup,omitempty"` // replace the present data without backing it up
	// CloseFirst shows the maintenance page at once. Otherwise only writes are refused until the switch.
	CloseFirst bool `json:"close_first,omitempty"`
	// Absent is how many of each application's hosts may be absent. It defaults to the environment's rollout.absent.
	Absent *int `json:"absent,omitempty"`
}

// UndoList lists an environment's undos, newest first.
type UndoList struct {
	Meta
	Undos []UndoPlan `json:"undos"`
}

// HasDownloaded reports whether the restore of an undo has its snapshot, and has not failed.
func (r Rollout) HasDownloaded() bool {
	held := slices.ContainsFunc(r.Phases, func(p PhaseStart) bool { return p.Phase == Hold })
	return r.State == Live || r.State == Running && held && r.Phase != Revert
}
