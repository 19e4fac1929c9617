// This file says what a restore will take and discard: in its question, and in env restore --dry-run.

package servicecmd

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/typedtime"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// restoreLoss says what a restore discards.
func (a *app) restoreLoss(ctx context.Context, name string, in model.RestoreRequest) string {
	plan, err := shell.Call2(ctx, a.App, (*client.Client).PlanRestore, name, in)
	if err != nil { // The restore's own request reports an error.
		plan = model.RestorePlan{Environment: name, From: cmp.Or(in.From, name)}
	}
	return a.describeLoss(ctx, plan, in.Snapshot)
}

// describeLoss says what a plan discards. `named` is the snapshot or the moment that the user has named, or "".
func (a *app) describeLoss(ctx context.Context, plan model.RestorePlan, named string) string {
	name, loss := plan.Environment, "the data goes back to "+describeSource(plan, named)
	switch {
	case plan.From != name:
		loss += ", which discards all data of " + name
	case plan.IsMoment || plan.Source == nil && model.IsMoment(named):
		loss += ", which discards every later write"
	case plan.Source == nil:
		loss += ", whose time this fleet has not recorded"
	default:
		loss += fmt.Sprintf(", which discards every write to %s since %s", name, a.endOfData(ctx, *plan.Source))
	}
	if len(plan.Unlogged) > 0 {
		fate := "will be empty"
		if plan.UnloggedFrom != nil {
			fate = "get the rows of the dump " + plan.UnloggedFrom.Summary()
		}
		loss += fmt.Sprintf("; these unlogged tables %s: %s", fate, strings.Join(plan.Unlogged, ", "))
	}
	return loss
}

func describeSource(plan model.RestorePlan, named string) string {
	m, isTime := model.ParseMoment(named)
	switch {
	case isTime && (plan.IsMoment || plan.Source == nil):
		return fmt.Sprintf("that of %s at %s", plan.From, typedtime.Describe(m.Time.Local()))
	case isTime:
		return fmt.Sprintf("the snapshot %s of %s, the last before %s",
			plan.Source.ID, plan.From, typedtime.Describe(m.Time.Local()))
	case plan.IsMoment:
		return fmt.Sprintf("the end of the stored log of %s, at %s or later", plan.From, shell.Stamp(plan.Source.Time))
	case named != "" && named != "latest":
		return fmt.Sprintf("the snapshot %s of %s", named, plan.From)
	}
	return "the newest snapshot of " + plan.From
}

// printRestorePlan implements env restore --dry-run.
func (a *app) printRestorePlan(ctx context.Context, name string, in model.RestoreRequest) error {
	plan, err := shell.Call2(ctx, a.App, (*client.Client).PlanRestore, name, in)
	if err != nil {
		return err
	}
	var names []string
	facts := [][2]string{{"effect", a.describeLoss(ctx, plan, in.Snapshot)}}
	if s := plan.Source; s != nil {
		names, facts = []string{s.ID}, append(facts, [2]string{"source", describePoint(*s)})
	}
	for _, s := range plan.Fallbacks {
		facts = append(facts, [2]string{"if damaged", describePoint(s)})
	}
	facts = append(facts, [2]string{"warning", plan.Warning})
	defer a.Note("nothing was changed; this plan follows the fleet's record, and the restore reads the repository")
	return a.Print(shell.Result{Doc: plan, Names: names, Draw: func(p *shell.Painter) { p.Labelled(facts) }})
}

func describePoint(s model.Snapshot) string {
	text := fmt.Sprintf("%s, %s of %s", s.ID, holdsOf(s), shell.Stamp(s.Time))
	if s.Bytes > 0 {
		text += ", " + render.Bytes(s.Bytes)
	}
	return text
}

// holdsOf names the kind of a snapshot or a moment.
func holdsOf(s model.Snapshot) string {
	holds := "files"
	if s.Dump {
		holds = "dump"
	} else if model.IsMoment(s.ID) {
		holds = "WAL"
	}
	if s.DiscardedBy != "" {
		return "discarded " + holds
	}
	return holds
}
