// This file finds migrations that could not be undone, and undos that have not finished.

package judge

import (
	"fmt"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// CodeUnprotectedMigration is the code of the note that an environment lacks rollout.backup_first.
const CodeUnprotectedMigration = "FY-SVC-063"

// MigratesUnprotected reports whether an environment runs a migration without rollout.backup_first, on data that
// another environment holds, or on its own SQLite.
func MigratesUnprotected(e *record.Environment) bool {
	s := e.Settings
	migrates := e.Serves() && len(e.Live.Revision.Service.Before) > 0
	hasDatabase := len(s.Uses) > 0 || e.HasSQLite()
	return migrates && hasDatabase && s.Rollout.BackupFirst == nil && s.CopyOf == ""
}

// BackupFirstAdvice says how to protect an environment's migration, given the databases with a backup that it uses.
func BackupFirstAdvice(databases []string) string {
	return fmt.Sprintf("add to the environment's file the database that it migrates, like rollout: {backup_first: [%s]}", strings.Join(databases, ", "))
}

// Migrations returns doctor's findings about the migrations of all environments.
func Migrations(s record.Snapshot) (found []health.Finding) {
	for _, e := range s.Environments {
		if e.Undo != nil && !e.Deleted {
			found = append(found, health.Finding{
				Code: model.ErrUndoing.Code, Severity: health.SeverityWarning,
				Summary: "the undo of " + e.Name + " has not finished", Fix: "unless it is still running, continue it: forgeyard env undo " + e.Name,
			})
		}
		databases := UnprotectedDatabases(s, e)
		if len(databases) == 0 && MigratesUnprotected(e) && e.HasSQLite() {
			databases = []string{e.Name}
		}
		if len(databases) > 0 {
			found = append(found, health.Finding{
				Code: CodeUnprotectedMigration, Severity: health.SeverityNote,
				Summary: e.Name + " migrates without a backup first, so env undo cannot take a migration back", Fix: BackupFirstAdvice(databases),
			})
		}
	}
	return found
}

// UnprotectedDatabases returns the databases that an environment could back up before its migration, if it backs up none. s must hold all environments.
func UnprotectedDatabases(s record.Snapshot, e *record.Environment) (names []string) {
	if !MigratesUnprotected(e) {
		return nil
	}
	for _, used := range e.Settings.Uses {
		if slices.ContainsFunc(s.Environments, func(other *record.Environment) bool {
			return other.Name == used && other.Settings.Backup != nil && other.Served != nil && other.Served.Revision.Service.IsDatabase()
		}) {
			names = append(names, used)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
