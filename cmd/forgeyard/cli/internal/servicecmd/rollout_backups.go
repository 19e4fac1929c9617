// This file says which backups a rollout has taken before its migration, and how they undo that migration.

package servicecmd

import (
	"fmt"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// backupFacts returns a rollout's lines about its backups. Those of a rollback belong to the version that it leaves.
func backupFacts(r model.Rollout) (facts [][2]string) {
	for _, b := range r.Backups {
		switch {
		case r.Action == model.Rollback:
			facts = append(facts, [2]string{"data", undoAdvice(b)})
		case b.Snapshot != "":
			facts = append(facts, [2]string{"backup", fmt.Sprintf("%s, snapshot %s of %s", b.Environment, b.Snapshot, shell.Stamp(b.At))})
		default:
			facts = append(facts, [2]string{"backup", fmt.Sprintf("%s, task %s at %s", b.Environment, b.Task, shell.Stamp(b.At))})
		}
	}
	return facts
}

// undoHints returns what is added to the hint of a rollout that has failed after its backups.
func undoHints(r model.Rollout) (hints string) {
	for _, b := range r.Backups {
		hints += "; " + undoAdvice(b)
	}
	return hints
}

func undoAdvice(b model.MigrationBackup) string {
	text := fmt.Sprintf("the migration of %s is not undone. ", b.Version)
	if b.Snapshot == "" {
		return text + fmt.Sprintf("The task %s of %s has made a backup before it, which lacks the writes since %s", b.Task, b.Environment, shell.Stamp(b.At))
	}
	return text + fmt.Sprintf("If it has harmed the data, this goes back, and discards every write to %s since %s: forgeyard env restore %[1]s %[3]s",
		b.Environment, shell.Stamp(b.At), b.Snapshot)
}
