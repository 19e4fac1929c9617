// This file tells the user when code and data may not fit each other, and how to bring them together again.

package servicecmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/versionname"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func undoCommand(environment, to string) string {
	if to != "" {
		environment += " --to " + to
	}
	return "forgeyard env undo " + environment
}

// planAdvice describes a migration that the data still contains, and ends with the way back.
func planAdvice(names *versionname.Namer, plan model.UndoPlan) string {
	named := versionname.OfUndo(plan, names.Finder(plan.Environment))
	state := fmt.Sprintf("the migration of %s is not undone, so the data may not fit the live version",
		strings.Join(named.Undoes, " and "))
	if len(plan.Undoes) == 0 { // A refused plan may name none.
		state = "the data has a newer migration, so it may not fit the live version"
	}
	if plan.Obstacle != "" {
		return fmt.Sprintf("%s, and %s; %s", state, plan.Obstacle, plan.Advice)
	}
	return fmt.Sprintf("%s. If it has harmed the data, this %s: %s",
		state, strings.Join(named.Effects, "; it "), undoCommand(plan.Environment, plan.To))
}

// mismatchFacts returns the lines of the status about an unfinished undo, or about data that may not fit the live version.
func mismatchFacts(names *versionname.Namer, e model.Environment) (facts [][2]string) {
	if e.Undoing != "" {
		unfinished := fmt.Sprintf("going back to %s has not finished; to follow or continue it: ",
			names.Name(e.Name, e.Undoing))
		return [][2]string{{"undo", unfinished + undoCommand(e.Name, "")}}
	}
	if e.AwaitsData {
		return [][2]string{{"data", "it is being replaced, so " + e.Name + " takes no writes until that is over"}}
	}
	if e.LostUndo != "" {
		facts = append(facts, [2]string{"undo", names.Prose(e.Name, envops.DescribeLostUndo(e))})
	}
	if e.WrongBackup != nil {
		problem, advice := e.WrongBackup.Explain(e.Name)
		facts = append(facts, [2]string{"warning", problem + "; " + advice})
	}
	if e.Mismatch == nil {
		return facts
	}
	problem, ways := e.Mismatch.Explain(e.Name)
	for _, line := range append([]string{problem}, ways...) {
		facts = append(facts, [2]string{"data", names.Prose(e.Name, line)})
	}
	return facts
}

// warnOfMismatch warns if an environment's restored data may not fit its version. The caller may lack the permission to see that.
func (a *app) warnOfMismatch(ctx context.Context, name string) {
	if e, err := shell.Call1(ctx, a.App, (*client.Client).Environment, name); err == nil {
		a.noteMismatch(e)
	}
}

func (a *app) noteMismatch(e model.Environment) { a.output().WarnOfMismatch(e) }

// warnOfMismatches calls warnOfMismatch for an environment that was restored, and for those that use its data.
func (a *app) warnOfMismatches(ctx context.Context, data string) {
	list, err := shell.Call(ctx, a.App, (*client.Client).Environments)
	if err != nil {
		a.Note("warning: cannot tell whether the data fits the applications that use it: %v", err)
	}
	for _, e := range list.Environments {
		backsUp := slices.ContainsFunc(e.Settings.Rollout.Backups(), func(b model.MigrationBackup) bool { return b.Environment == data })
		if e.Name == data || backsUp || envops.Uses(e, data) {
			a.warnOfMismatch(ctx, e.Name)
		}
	}
}
