// This file says how far an undo has come, how it has ended, and where the data is that it has discarded.

package servicecmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func planFacts(plan model.UndoPlan, effects []string) (facts [][2]string) {
	for _, effect := range effects {
		facts = append(facts, [2]string{"undo", effect})
	}
	if plan.Progress == nil {
		facts = append(facts, [2]string{"order", plan.Order()})
	}
	if plan.Progress != nil {
		facts = append(facts, [2]string{"now", undoStatus(*plan.Progress)})
	}
	return facts
}

// undoStatus returns a line of progress, or "".
func undoStatus(p model.UndoProgress) string {
	if p.Waiting == "" {
		return ""
	}
	return p.Activity() + ": waiting for " + p.Waiting
}

// lossesOf says, for each environment, which writes an undo has discarded.
func lossesOf(plan model.UndoPlan) (lines []string) {
	for _, b := range plan.Losses() {
		lines = append(lines,
			fmt.Sprintf("the writes to %s since %s are discarded", plan.Subject(b), shell.Stamp(b.At)))
	}
	return lines
}

func (u *undoer) noteLosses() {
	for _, line := range append(lossesOf(u.plan), describeDiscarded(u.plan.Discarded...)...) {
		u.Note("%s", line)
	}
}

// failure returns an error unless the undo has finished.
func (u *undoer) failure() error {
	p := u.plan.Progress
	if p.Outcome == model.UndoFinished {
		return nil
	}
	for _, line := range p.Log {
		u.Note("  %s", line)
	}
	u.noteLosses()
	again := undoCommand(u.environment, u.in.To)
	switch p.Outcome {
	case model.UndoFailed:
		return model.ErrNoUndo.Because("nothing was changed: %s", p.Failure).Hinted("fix that, and repeat: %s", again)
	case model.UndoCancelled:
		return model.ErrNoUndo.Because("nothing was changed, because %s has given the undo up", p.CancelledBy).
			Hinted("to begin it again: %s", again)
	case model.UndoAbandoned:
		return model.ErrUndoing.
			Because("%s has given the undo up after the switch, so the site is closed", p.CancelledBy).
			Hinted("see: forgeyard env status %s", u.environment)
	}
	return model.ErrUndoing.Because("the undo has not finished, and the site is closed: %s", p.Failure).
		Hinted("fix that and continue, or add --cancel to give the undo up: %s", undoCommand(u.environment, ""))
}

// noteInterruption says what Ctrl-C has left behind. unsure is the error of the request to give the undo up, or nil.
func (u *undoer) noteInterruption(unsure error) {
	again := undoCommand(u.environment, "")
	switch p := u.plan.Progress; {
	case unsure != nil:
		u.Note("the undo may go on, because the fleet has not answered; to follow it, or to add --cancel: %s", again)
	case p.Phase == "":
		u.Note("the undo has not finished; to continue it: %s", again)
	case p.Outcome == model.UndoCancelled:
		u.Note("the undo is given up, and nothing was changed")
	case p.CancelledBy != "":
		u.Note("the undo is being given up; see: forgeyard env status %s", u.environment)
	case p.Stopped:
		for _, b := range u.plan.Backups {
			u.Note("the switch has begun, and discards every write to %s since %s",
				u.plan.Subject(b), shell.Stamp(b.At))
			u.Note("its present data is set aside; to see where: forgeyard env status %s", b.Environment)
		}
		u.Note("the undo goes on; to follow it: %s", again)
	default:
		u.Note("the undo goes on; to follow it, or with --cancel to give it up: %s", again)
	}
}

// sayNothingToCancel also says what the last undo has discarded, because the user may have meant that one.
func (u *undoer) sayNothingToCancel(ctx context.Context) error {
	var last model.UndoPlan
	list, err := u.api.Undos(ctx, u.environment)
	if err != nil {
		return err
	}
	if len(list.Undos) > 0 {
		last = list.Undos[0]
	}
	return u.print(func(p *shell.Painter) {
		if losses := lossesOf(last); len(losses) > 0 {
			p.Prose("the last undo, of %s, is over: %s", shell.Stamp(last.Progress.BeganAt), strings.Join(losses, "; "))
		}
		for _, line := range describeDiscarded(last.Discarded...) {
			p.Prose("%s", line)
		}
		p.Prose("%s has no unfinished undo", u.environment)
	})
}

func (u *undoer) print(draw func(*shell.Painter)) error {
	return u.Print(shell.Result{Doc: u.plan, Names: []string{"environment/" + u.environment}, Draw: draw})
}

func (u *undoer) drawNothing(p *shell.Painter) {
	if len(u.plan.Remains) > 0 {
		p.Prose("the data keeps the earlier migration of %s, which may not fit %s; to take that back too: %s",
			p.Names.Prose(u.environment, strings.Join(u.plan.Remains, " and ")), u.named.Version,
			undoCommand(u.environment, u.plan.Version))
	}
	p.Prose("nothing was changed, because %s is already back at %s; --to goes back further",
		u.environment, u.named.Version)
}

// drawOutcome prints how an undo has ended. e is the application as it is afterwards.
func (u *undoer) drawOutcome(p *shell.Painter, e model.Environment) {
	finished := u.plan.Progress.Outcome == model.UndoFinished
	if u.cancel {
		for _, line := range lossesOf(u.plan) {
			p.Prose("%s", line)
		}
	}
	for _, line := range describeDiscarded(u.plan.Discarded...) {
		p.Prose("%s", line)
	}
	if !finished {
		u.drawWayOut(p, e)
		return
	}
	if e.Maintenance != nil {
		p.Prose("the maintenance that %s began stays on; to end it: forgeyard env maintenance off %s",
			e.Maintenance.By, e.Name)
	}
	p.Prose("%s runs %s on the data from before the migration of %s", e.Name, u.named.Version, u.named.Undoes[0])
}

func (u *undoer) drawWayOut(p *shell.Painter, e model.Environment) {
	p.Labelled(mismatchFacts(p.Names, e))
	if envops.IsStopped(e) && (e.Mismatch == nil || !e.Mismatch.Behind) {
		p.Prose("to start the application as it was: forgeyard env rollback %s --wait", e.Name)
	}
	if e.Maintenance != nil {
		p.Prose("to open the site: forgeyard env maintenance off %s", e.Name)
	}
	if len(u.plan.Losses()) > 0 {
		p.Prose("the undo of %s is given up after it has replaced the data, and the site is closed", e.Name)
		return
	}
	p.Prose("the undo of %s is given up, and no data was changed", e.Name)
}
