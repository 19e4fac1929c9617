// This file shows the progress of a rollout while a command waits for it.

package servicecmd

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// rolloutView shows progress: a line for each step, or on a terminal with several hosts a grid that is redrawn in place.
type rolloutView struct {
	*app
	said  string
	drawn int // the number of lines that are currently drawn on the terminal
}

// maxGridHosts limits the hosts in a rollout's progress table, so that the table fits in a terminal's height.
const maxGridHosts = 15

// These tables say what happens in the phases that may take long. The other phases are not shown.
var (
	deploymentSteps = map[model.Phase]string{
		model.Stage:  "fetching the release",
		model.BackUp: "backing up the data before the migration",
		model.Before: "running the migration",
		model.Canary: "starting, and checking its health",
		model.Soak:   "watching the canary",
		model.Apply:  "starting, and checking its health",
		model.Revert: "switching back",
	}
	restoreSteps = map[model.Phase]string{
		model.Copy:     "the old home backs up its volumes while it serves",
		model.Handover: "the old home stops the service",
		model.Fetch:    "downloading the snapshot",
		model.Apply:    "starting on the new volumes with the port closed",
		model.Revert:   "switching back",
	}
)

// activity says what a rollout is doing, or returns "" if that is not worth a line.
func activity(r model.Rollout) string {
	switch left := remaining(r); {
	case left != "":
		return "waiting for the exit of " + left
	case r.State == model.Waiting:
		return r.Reason
	case r.Reason != "" && r.State == model.Running && r.Phase != model.Revert: // The error will give the reason for a revert.
		return r.Reason
	case r.Action.MovesData():
		return restoreSteps[r.Phase]
	}
	return deploymentSteps[r.Phase]
}

func (v *rolloutView) show(r model.Rollout) {
	doing := activity(r)
	hasGrid := (len(r.Hosts) > 1 || v.Format == shell.FormatWide) && len(r.Hosts) <= maxGridHosts &&
		r.State != model.Waiting && r.Action != model.Rollback && r.Action != model.Stop && !r.Action.MovesData()
	switch {
	case v.Structured() || v.Format == shell.FormatName:
	case v.IO.OutTTY && v.IO.Getenv("TERM") != "dumb" && hasGrid:
		p := v.Painter()
		p.Line("%s", string(r.Action)+": "+string(r.Phase))
		drawStepGrid(p, r)
		if text := p.String(); text != v.said {
			v.erase()
			_, _ = io.WriteString(v.IO.Out, text) // The error is ignored, because printing the final result reports a broken terminal.
			v.said, v.drawn = text, strings.Count(text, "\n")
		}
	case doing != "" && doing != v.said:
		v.erase()
		v.said = doing
		v.Note("%s: %s", describeRollout(v.Names(), r), doing)
	}
}

func (v *rolloutView) erase() {
	if v.drawn > 0 {
		_, _ = fmt.Fprintf(v.IO.Out, "\x1b[%dA%s", v.drawn, shell.EraseBelow)
	}
	v.drawn = 0
}

func drawStepGrid(p *shell.Painter, r model.Rollout) {
	steps := []model.Step{model.Staged, model.Prepared, model.Applied, model.Verified, model.Committed}
	if slices.ContainsFunc(r.Phases, func(s model.PhaseStart) bool { return s.Phase == model.Before }) {
		steps = slices.Insert(steps, 2, model.Ready)
	}
	columns := []shell.Column{{Head: "HOST"}}
	for _, step := range steps {
		columns = append(columns, shell.Column{Head: strings.ToUpper(strings.Replace(string(step), string(model.Ready), string(model.Before), 1))})
	}
	var rows [][]shell.Cell
	for _, h := range r.Hosts {
		row, failed := []shell.Cell{shell.Plain(h.Name)}, h.Failure != ""
		for _, step := range steps {
			switch {
			case r.Reached(h).Reaches(step):
				row = append(row, p.Good("yes"))
			case failed:
				row, failed = append(row, p.Bad("failed")), false
			default:
				row = append(row, shell.Plain("."))
			}
		}
		rows = append(rows, append(row, shell.Plain(p.VersionCell(r.Environment, h.Version).String())))
	}
	p.Table(append(columns, shell.Column{Head: "SERVES", Drop: 1}), rows)
}
