// This file warns of undos that will not finish, or that would be refused.

package envops

import (
	"fmt"

	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// DescribeLostUndo says what to do about an environment whose LostUndo is set.
func DescribeLostUndo(e service.Environment) string {
	return fmt.Sprintf("the undo of %s back to %s had not finished when the fleet was backed up, and does not go on; "+
		"to see what remains to do: forgeyard env undo %[1]s --to %[2]s --dry-run", e.Name, e.LostUndo)
}

// WarnOfWrongBackup warns if an environment's migrations are preceded by the backup of another database.
func (o Output) WarnOfWrongBackup(e service.Environment) {
	if e.WrongBackup != nil {
		problem, advice := e.WrongBackup.Explain(e.Name)
		o.Note("warning: %s, so env undo cannot take a migration back; %s", problem, advice)
	}
}
