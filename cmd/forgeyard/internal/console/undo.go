// This file shows the plan and the progress of an undo, and folds undos into the history.

package console

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/versionname"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// undoView is an undo that is planned, in progress or over.
type undoView struct {
	model.UndoPlan
	Named versionname.Undo
}

// viewUndo returns nil if plan is nil, or could not be read.
func (v *visit) viewUndo(plan *model.UndoPlan) *undoView {
	if plan == nil || plan.Environment == "" {
		return nil
	}
	return &undoView{UndoPlan: *plan, Named: versionname.OfUndo(*plan, v.releasesOf(plan.Environment))}
}

// Path returns the address of the undo's page.
func (u undoView) Path() string {
	if u.Progress != nil {
		return undoPath(u.Environment, u.Progress.ID)
	}
	return planPath(u.Environment, u.To)
}

func undoPath(environment, id string) string {
	return tabPath(environment, undoTab) + "&id=" + url.QueryEscape(id)
}

// undoOfPath returns the address of the plan that takes back the migration of a rollout.
func undoOfPath(r model.Rollout) string {
	return tabPath(r.Environment, undoTab) + "&of=" + url.QueryEscape(r.ID)
}

func planPath(environment, to string) string {
	if to == "" {
		return tabPath(environment, undoTab)
	}
	return tabPath(environment, undoTab) + "&to=" + url.QueryEscape(to)
}

// Open reports whether the undo has begun and is not over.
func (u undoView) Open() bool { return u.Progress != nil && u.Progress.Outcome == "" }

// Halted reports whether the undo is open, and does not go on by itself.
func (u undoView) Halted() bool {
	return u.Open() && (u.Progress.Phase == "" || u.Progress.NeedsHelp() && u.Progress.CancelledBy == "")
}

// State returns the state of an undo that has begun, in one word.
func (u undoView) State() string {
	switch {
	case u.Halted():
		return "stuck"
	case u.Open():
		return "running"
	}
	return string(u.Progress.Outcome)
}

// Digest identifies the plan's effects, so that a confirmation applies only to what the visitor has read.
func (u undoView) Digest() string {
	return fmt.Sprintf("%x", sha256.Sum256([]byte(strings.Join(u.Effects(), "\n"))))
}

type undoStep struct {
	Phase model.UndoPhase
	Text  string
	State progress
}

// Steps lists the phases of an undo that is going forward or has finished. For any other, it returns nil.
func (u undoView) Steps() []undoStep {
	steps := []undoStep{
		{Phase: model.UndoPreparing, Text: "Prepare the old version and its data"},
		{Phase: model.UndoClosing, Text: "Close the site"},
		{Phase: model.UndoStopping, Text: "Stop the application"},
		{Phase: model.UndoSwitching, Text: "Switch to the old data"},
		{Phase: model.UndoStarting, Text: "Start the old version, and open the site"},
	}
	now := slices.IndexFunc(steps, func(s undoStep) bool { return s.Phase == u.Progress.Phase })
	switch {
	case u.Progress.Outcome == model.UndoFinished:
		now = len(steps)
	case now < 0 || !u.Open():
		return nil
	case u.Halted():
		steps[now].State = stopped
	default:
		steps[now].State = pending
	}
	for i := range now {
		steps[i].State = passed
	}
	return steps
}

func (v *visit) planUndo(environment, to string) *undoView {
	return v.viewUndo(new(read(v, func(ctx context.Context) (model.UndoPlan, error) {
		return v.console.api.PlanUndo(ctx, environment, to)
	})))
}

// findUndo returns an undo of the environment that has begun. It returns nil for one of another environment.
func (v *visit) findUndo(environment, id string) *undoView {
	return v.viewUndo(new(readAllowed(v, func(ctx context.Context) (model.UndoPlan, error) {
		return v.console.api.UndoByID(ctx, environment, id)
	})))
}

// planUndoOf plans to take back the migration of a rollout, and with it all later ones.
func (v *visit) planUndoOf(environment, rollout string) *undoView {
	u := v.planUndo(environment, "")
	if u == nil || u.Migration == rollout {
		return u
	}
	r := readWith(v, v.console.api.Rollout, rollout)
	if r.Environment != environment || r.Receipt == nil {
		return nil
	}
	refused := &model.UndoPlan{Environment: environment, Advice: "see the history"}
	if r.Receipt.PriorVersion == "" {
		refused.Obstacle = "no version was live before " + r.Version
		return v.viewUndo(refused)
	}
	u = v.planUndo(environment, r.Receipt.PriorVersion)
	if u != nil && !slices.Contains(u.Undoes, r.Version) && (u.Obstacle == "" || r.MigrationUndone) {
		refused.Obstacle = "the data no longer has the migration of " + r.Version
		return v.viewUndo(refused)
	}
	return u
}

// hasMigrated reports whether a rollout has taken a backup for a migration, to which an undo could return.
func hasMigrated(r model.Rollout) bool {
	return r.Action == model.Deploy && len(r.Backups) > 0 && r.State.Final() && r.PartOfUndo == ""
}

// migrationRow is a rollout with a migration.
type migrationRow struct {
	model.Rollout
	Mark string // why it cannot be undone, or ""
}

// loadMigrations lists the latest rollouts with a migration.
func (p *environmentPage) loadMigrations(v *visit) {
	const most = 10
	for _, r := range v.rollouts(p.Name, client.Page{Limit: backupsRead}).Rollouts {
		if hasMigrated(r) && len(p.Migrations) < most {
			p.Migrations = append(p.Migrations, migrationRow{r, v.migrationMark(r)})
		}
	}
}

func (v *visit) migrationMark(listed model.Rollout) string {
	if listed.VersionUndone {
		return "undone"
	}
	switch r := readWith(v, v.console.api.Rollout, listed.ID); {
	case r.MigrationUndone:
		return "not in the data"
	case r.Receipt != nil && r.Receipt.PriorVersion == "":
		return "first version"
	}
	return ""
}

// loadUndo loads the undo that the URL selects, or else the plan of a new one.
func (p *environmentPage) loadUndo(v *visit) {
	switch id, open := v.query("id"), p.OpenUndo; {
	case open != nil && (id == "" || id == open.Progress.ID): // Only this plan says what the visitor lacks.
		p.Undo = open
	case id != "":
		p.Undo = v.findUndo(p.Name, id)
	case v.query("of") != "":
		p.Undo = v.planUndoOf(p.Name, v.query("of"))
	default:
		p.Undo = v.planUndo(p.Name, v.query("to"))
	}
	if u := p.Undo; u != nil && u.Progress == nil {
		v.still = true // The plan must not change while the visitor confirms it.
		p.loadMigrations(v)
	}
	p.askUndo()
	if p.Question != nil {
		p.Question.refuseInMaintenance(v)
	}
}

// askUndo puts the confirmation on the tab, if the undo can be begun or continued.
func (p *environmentPage) askUndo() {
	u := p.Undo
	if u == nil || u.Progress != nil && !u.Halted() || u.Progress == nil && (u.Done || u.Obstacle != "") {
		return
	}
	p.Question = newQuestion("undo", undoSubject, url.Values{"environment": {p.Name}, "to": {u.To}})
	p.Question.describeUndo(*u, p.Settings)
}

// historyEntry is a rollout, or an undo in place of all its rollouts.
type historyEntry struct {
	model.Rollout
	AsUndo *undoView
}

// foldUndos replaces the rollouts of each undo by one entry. The rollouts are sorted newest first.
func foldUndos(rollouts []model.Rollout, undos []*undoView) (entries []historyEntry) {
	listed := map[string]bool{}
	for _, r := range rollouts {
		i := slices.IndexFunc(undos, func(u *undoView) bool { return u.Progress.ID == r.PartOfUndo })
		switch {
		case i < 0:
			entries = append(entries, historyEntry{Rollout: r})
		case !listed[r.PartOfUndo]:
			listed[r.PartOfUndo] = true
			entries = append(entries, historyEntry{Rollout: r, AsUndo: undos[i]})
		}
	}
	return entries
}

// undosAmong returns an environment's undos, unless none of the rollouts belongs to one.
func (v *visit) undosAmong(environment string, rollouts []model.Rollout) []model.UndoPlan {
	if !slices.ContainsFunc(rollouts, func(r model.Rollout) bool { return r.PartOfUndo != "" }) {
		return nil
	}
	return readAllowed(v, with(v.console.api.Undos, environment)).Undos
}

func (p *environmentPage) loadHistory(v *visit) {
	p.History = v.rollouts(p.Name, v.page())
	var undos []*undoView
	for _, plan := range v.undosAmong(p.Name, p.History.Rollouts) {
		undos = append(undos, v.viewUndo(&plan))
	}
	p.Entries = foldUndos(p.History.Rollouts, undos)
}
