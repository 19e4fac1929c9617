// This file prints the backups that a rollout took before its migration, with instructions for undoing the migration.

package servicecmd

import (
	"fmt"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/versionname"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// backupFacts returns the label and text of each output line about a rollout's backups. For a
// rollback, the lines refer to the backups of the version being rolled back.
func backupFacts(names *versionname.Namer, r model.Rollout) (facts [][2]string) {
	if r.Action == model.Rollback {
		for _, advice := range undoAdvice(names, r) {
			facts = append(facts, [2]string{"data", advice})
		}
		return facts
	}
	for _, b := range r.Backups {
		what := "snapshot " + b.Snapshot
		if model.IsMoment(b.Snapshot) {
			what = "restore point " + b.Snapshot
		} else if b.Snapshot == "" {
			what = "task " + b.Task
		}
		facts = append(facts, [2]string{"backup", fmt.Sprintf("%s, %s of %s", b.Environment, what, shell.Stamp(b.At))})
	}
	return facts
}

// undoHints returns advice on how to undo a rollout that failed after taking its backups. The text is appended to the error's hint.
func undoHints(names *versionname.Namer, r model.Rollout) (hints string) {
	for _, advice := range undoAdvice(names, r) {
		hints += "; " + advice
	}
	return hints
}

func undoAdvice(names *versionname.Namer, r model.Rollout) (advice []string) {
	if r.Undo != nil {
		return []string{planAdvice(names, *r.Undo)}
	}
	if r.Action == model.Restore || r.MigrationUndone {
		return nil
	}
	// A rollout that 0.10.0 or an older release has stored has no plan.
	for _, b := range r.Backups {
		name := names.Name(r.Environment, b.Version)
		advice = append(advice, fmt.Sprintf("the migration of %s is not undone. %s", name, wayBack(b)))
	}
	for _, b := range r.EarlierBackups {
		advice = append(advice, fmt.Sprintf("an earlier attempt, of %s, had migrated before that backup. %s",
			names.Name(r.Environment, b.Version), wayBack(b)))
	}
	return advice
}

func wayBack(b model.MigrationBackup) string {
	if b.Snapshot == "" {
		return fmt.Sprintf("The task %s of %s has made a backup before it, which lacks the writes since %s", b.Task, b.Environment, shell.Stamp(b.At))
	}
	return fmt.Sprintf("If it has harmed the data, this goes back, and discards every write to %s since %s: forgeyard env restore %[1]s %[3]s",
		b.Environment, shell.Stamp(b.At), b.Snapshot)
}
