// This file begins, continues and gives up an undo. The fleet carries it out, so it goes on when the page is closed.

package console

import (
	"fmt"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const undoSubject = "environment to"

// describeUndo adds all that forgeyard env undo says before it asks.
func (q *question) describeUndo(u undoView, settings model.Settings) {
	q.Set("migration", u.Migration)
	q.Set(expectField, u.Digest())
	q.Back, q.Title = pagePath("environments", u.Environment), "Continue the undo?"
	q.Lines, q.List, q.Lacks = []string{"This undo:"}, u.Named.Effects, u.Lacks
	q.MustType, q.Verb, q.Dangerous = u.Environment, "Discard those writes and undo", true
	if u.Progress == nil {
		q.Title = "Undo the migration of " + strings.Join(u.Named.Undoes, ", ") + "?"
		q.Notes = []string{u.Order() + ". The discarded data is backed up afterwards"}
		q.offer("close-first", "Close the pages at once too, instead of refusing only writes")
	}
	if len(u.Absent) > settings.Rollout.Absent {
		q.Set("absent", fmt.Sprint(len(u.Absent)))
		q.demand("leave-out", "These absent hosts are switched off: "+strings.Join(u.Absent, ", "))
	}
}

func askUndo(v *visit, q *question) error {
	e, err := q.askAboutEnvironment(v)
	if err != nil {
		return err
	}
	q.Back = planPath(e.Name, q.Get("to"))
	plan, err := v.console.api.PlanUndo(v.request.Context(), e.Name, q.Get("to"))
	switch {
	case err != nil:
		return err
	case plan.Done:
		return model.ErrNoUndo.Because("there is nothing to undo")
	case plan.Obstacle != "":
		return model.ErrNoUndo.Because("%s", plan.Obstacle).Hinted("%s", plan.Advice)
	}
	q.describeUndo(*v.viewUndo(&plan), e.Settings)
	return nil
}

func runUndo(v *visit, f form) (result, error) {
	ctx, name := v.request.Context(), f.Get("environment")
	if f.text("typed") != name {
		return result{}, model.ErrInvalid.Because("nothing was changed, because the name %s was not typed", name).
			Hinted("type the environment's name to confirm")
	}
	plan, err := v.console.api.PlanUndo(ctx, name, f.Get("to"))
	if err != nil {
		return result{}, err
	}
	u := undoView{UndoPlan: plan}
	if u.Open() && !u.Halted() && u.Migration == f.Get("migration") { // The same undo has begun already.
		return result{Next: u.Path()}, nil
	}
	if err := f.expect(u.Digest()); err != nil {
		return result{}, err
	}
	u.UndoPlan, err = v.console.api.Undo(ctx, name, model.UndoRequest{
		Step: model.UndoRun, To: f.Get("to"), Migration: f.Get("migration"),
		CloseFirst: f.Has("close-first"), Absent: f.absent(),
	})
	return result{Next: u.Path()}, err
}

// openUndo returns the undo that a form names, or nil if that is over.
func (v *visit) openUndo(f form) (*model.UndoPlan, error) {
	plan, err := v.console.api.PlanUndo(v.request.Context(), f.Get("environment"), "")
	if err != nil || plan.Progress == nil || plan.Progress.ID != f.Get("undo") {
		return nil, err
	}
	return &plan, nil
}

// isSwitching reports whether giving an undo up may leave the site closed.
func isSwitching(p *model.UndoProgress) bool {
	return p.Stopped || len(p.Replaced) > 0 || p.Phase == ""
}

func askCancelUndo(v *visit, q *question) error {
	name := q.Get("environment")
	q.Back, q.Title = undoPath(name, q.Get("undo")), fmt.Sprintf("Give up the undo of %s?", name)
	q.need(v, access.EnvDeploy, name)
	plan, err := v.openUndo(q.form)
	if err != nil {
		return err
	}
	if plan == nil {
		return model.ErrState.Because("the undo is already over").Hinted("go back, and see how it has ended")
	}
	q.Dangerous = isSwitching(plan.Progress)
	q.Set(expectField, fmt.Sprint(q.Dangerous))
	if q.Dangerous {
		q.warn("The switch may have begun. Data that it has replaced is not put back, " +
			"and the site then stays closed until you start a version that fits the data.")
	} else {
		q.say("No data has been replaced, so the site serves as before.")
	}
	return nil
}

// cancelUndo gives an undo up. A confirmation from before the switch does nothing once the switch has begun, because
// the site could then stay closed.
func cancelUndo(v *visit, f form) (result, error) {
	done := result{Next: undoPath(f.Get("environment"), f.Get("undo"))}
	plan, err := v.openUndo(f)
	if plan == nil {
		return done, err
	}
	if err := f.expect(fmt.Sprint(isSwitching(plan.Progress))); err != nil {
		return done, err
	}
	in := model.UndoRequest{Step: model.UndoInterrupt, Migration: plan.Migration}
	if isSwitching(plan.Progress) {
		in.Step = model.UndoCancel
	}
	_, err = v.console.api.Undo(v.request.Context(), plan.Environment, in)
	return done, err
}
