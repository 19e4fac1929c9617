// This file shows the plan and the progress of an undo, and begins, continues and gives up one. The fleet carries the
// undo out, so it goes on when the page is closed.

package console

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/versionname"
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

// Key returns a new idempotency key for the confirmation.
func (undoView) Key() string { return rand.Text() }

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

// loadUndo loads the undo that the URL selects, or else the plan of a new one.
func (p *environmentPage) loadUndo(v *visit) {
	switch id, open := v.query("id"), p.OpenUndo; {
	case open != nil && (id == "" || id == open.Progress.ID): // Only this plan says what the visitor lacks.
		p.Undo = open
	case id != "":
		p.Undo = v.findUndo(p.Name, id)
	default:
		p.Undo = v.planUndo(p.Name, v.query("to"))
		v.still = true // The plan must not change while the visitor confirms it.
	}
}

// historyEntry is a rollout, or an undo in place of all its rollouts.
type historyEntry struct {
	model.Rollout
	AsUndo    *undoView
	TakenBack bool // whether an undo has taken the rollout's version back since
}

// foldUndos replaces the rollouts of each undo by one entry. The rollouts are sorted newest first.
func foldUndos(rollouts []model.Rollout, undos []*undoView) (entries []historyEntry) {
	listed := map[string]bool{}
	var takenBack []string
	for _, r := range rollouts {
		i := slices.IndexFunc(undos, func(u *undoView) bool { return u.Progress.ID == r.PartOfUndo })
		switch {
		case i < 0:
			undone := r.State == model.Live && slices.Contains(takenBack, r.Version)
			entries = append(entries, historyEntry{Rollout: r, TakenBack: undone})
		case !listed[r.PartOfUndo]:
			listed[r.PartOfUndo] = true
			entries = append(entries, historyEntry{Rollout: r, AsUndo: undos[i]})
			if undos[i].Progress.Outcome == model.UndoFinished {
				takenBack = append(takenBack, undos[i].Undoes...)
			}
		}
	}
	return entries
}

func (p *environmentPage) loadHistory(v *visit) {
	p.History = v.rollouts(p.Name, v.page())
	var undos []*undoView
	if slices.ContainsFunc(p.History.Rollouts, func(r model.Rollout) bool { return r.PartOfUndo != "" }) {
		for _, plan := range readAllowed(v, with(v.console.api.Undos, p.Name)).Undos {
			undos = append(undos, v.viewUndo(&plan))
		}
	}
	p.Entries = foldUndos(p.History.Rollouts, undos)
	for _, r := range p.History.Rollouts {
		p.describe(v, r.Version)
	}
}

// runUndo begins or continues an undo. Its confirmation is the form on the undo's page.
func runUndo(v *visit, q *question, confirmed bool) *access.Problem {
	ctx, name, to := v.request.Context(), q.Fields.Get("environment"), q.Fields.Get("to")
	q.Back, q.Once = planPath(name, to), true
	if !confirmed || strings.TrimSpace(q.Fields.Get("typed")) != name {
		return problemOf(model.ErrInvalid.Because("nothing was changed, because the name %s was not typed", name).
			Hinted("go back, and type the environment's name to confirm"))
	}
	plan, err := v.console.api.PlanUndo(ctx, name, to)
	if err != nil {
		return problemOf(err)
	}
	if problem := q.expect(confirmed, undoView{UndoPlan: plan}.Digest()); problem != nil {
		return problem
	}
	in := model.UndoRequest{
		Step: model.UndoRun, To: to, Migration: q.Fields.Get("migration"),
		CloseFirst: q.Fields.Get("close-first") != "",
	}
	if q.Fields.Get("leave-out") != "" {
		in.Absent = new(len(plan.Absent))
	}
	if plan, err = v.console.api.Undo(ctx, name, in); err == nil && plan.Progress != nil {
		q.Next = undoPath(name, plan.Progress.ID)
	}
	return problemOf(err)
}

// cancelUndo gives an undo up. A confirmation from before the switch does nothing once the switch has begun, because
// the site could then stay closed.
func cancelUndo(v *visit, q *question, confirmed bool) *access.Problem {
	ctx, name, id := v.request.Context(), q.Fields.Get("environment"), q.Fields.Get("undo")
	q.Back = undoPath(name, id)
	plan, err := v.console.api.PlanUndo(ctx, name, "")
	if err != nil {
		return problemOf(err)
	}
	p := plan.Progress
	if p == nil || p.ID != id {
		return problemOf(model.ErrState.Because("the undo is already over").Hinted("go back, and see how it has ended"))
	}
	switching := p.Stopped || len(p.Replaced) > 0 || p.Phase == ""
	if problem := q.expect(confirmed, fmt.Sprint(switching)); problem != nil {
		return problem
	}
	in := model.UndoRequest{Step: model.UndoInterrupt, Migration: plan.Migration}
	q.Title = fmt.Sprintf("Give up the undo of %s?", name)
	if switching {
		in.Step, q.Dangerous = model.UndoCancel, true
		q.Warning = []string{"The switch may have begun. Data that it has replaced is not put back, " +
			"and the site then stays closed until you start a version that fits the data."}
	} else {
		q.Lines = []string{"No data has been replaced, so the site serves as before."}
	}
	if confirmed {
		_, err = v.console.api.Undo(ctx, name, in)
	}
	return problemOf(err)
}
