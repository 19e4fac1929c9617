// This file finds migrations that could not be undone, and undos that have not finished.

package judge

import (
	"maps"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/config/pgurl"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// CodeWrongBackup is the code of the warning that rollout.backup_first names another database than the used one.
const CodeWrongBackup = "FY-SVC-070"

// CodeForeignDatabase is the code of the note that an application migrates a database which has no backup of ours.
const CodeForeignDatabase = "FY-SVC-076"

// WrongBackup reports whether a database is backed up that the settings do not use, while they use one that is not
// backed up. That happens when the file of one environment is copied for another. known must hold the used ones.
func WrongBackup(s model.Settings, backups []model.MigrationBackup, known []*record.Environment) *model.WrongBackup {
	named := record.UnusedBackup(s, backups)
	if named == "" {
		return nil
	}
	project, _, _ := strings.Cut(named, "/")
	for _, used := range slices.Sorted(maps.Values(s.Uses)) {
		isBackedUp := slices.ContainsFunc(backups, func(b model.MigrationBackup) bool { return b.Environment == used })
		isDatabase := slices.ContainsFunc(known, func(e *record.Environment) bool {
			return e.Name == used && e.Served != nil && e.Served.Revision.Service.Backup.Kind == model.BackupPostgres
		})
		if !isBackedUp && (isDatabase || strings.HasPrefix(used, project+"/")) {
			return &model.WrongBackup{Named: named, Used: used}
		}
	}
	return nil
}

// Migrations returns doctor's findings about the migrations of all environments.
func Migrations(s record.Snapshot) (found []health.Finding) {
	for _, e := range s.Environments {
		if e.Deleted {
			continue
		}
		if wrong := WrongBackup(e.Settings, e.Settings.Rollout.Backups(), s.Environments); wrong != nil {
			problem, advice := wrong.Explain(e.Name)
			found = append(found, health.Finding{
				Code: CodeWrongBackup, Severity: health.SeverityWarning, Summary: problem, Fix: advice,
			})
		}
		if e.Undo != nil && (!e.Undo.IsCoordinated() || e.Undo.Progress.NeedsHelp()) {
			found = append(found, health.Finding{
				Code: model.ErrUndoing.Code, Severity: health.SeverityWarning,
				Summary: "the undo of " + e.Name + " has not finished", Fix: "unless it is still running, continue it: forgeyard env undo " + e.Name,
			})
		}
		if fix := foreignDatabaseFix(s, e); fix != "" {
			found = append(found, health.Finding{
				Code: CodeForeignDatabase, Severity: health.SeverityNote, Fix: fix,
				Summary: e.Name + " migrates a database that has no backup here, so it has no undo and no drill",
			})
		}
	}
	return found
}

// foreignDatabaseFix returns advice if an application migrates a database that no environment holds or backs up.
// A database of ours without a backup has a note of its own. s must hold all environments.
func foreignDatabaseFix(s record.Snapshot, e *record.Environment) string {
	if !e.Serves() || len(e.Live.Revision.Service.Before) == 0 || e.Settings.CopyOf != "" || e.HasSQLite() {
		return ""
	}
	named, hasOwnTask := slices.Collect(maps.Values(e.Settings.Uses)), false
	for _, b := range e.Settings.Rollout.Backups() {
		named, hasOwnTask = append(named, b.Environment), hasOwnTask || b.Task != model.BackupTask
	}
	isOurs := slices.ContainsFunc(s.Environments, func(other *record.Environment) bool {
		if !slices.Contains(named, other.Name) || other.Deleted || other.Served == nil {
			return false
		}
		if other.IsExternal() {
			return other.Settings.Backup != nil
		}
		service := other.Served.Revision.Service
		return service.IsDatabase() && service.Backup.Kind != model.BackupRedis
	})
	switch {
	case isOurs:
	case slices.Contains(named, "patroni/production"):
		return "adopt the folder of the recipe for Patroni: forgeyard fleet adopt patroni backup.env"
	case namesDatabaseServer(e.Live.Revision) || hasOwnTask:
		return "if it is PostgreSQL, add them: forgeyard recipe postgres database/production --external --app " +
			e.Name + " --backups REPOSITORY"
	}
	return ""
}

// databaseSecret matches the names under which frameworks take a database's URL or password.
var databaseSecret = lazyregexp.New(`(^|_)(DATABASE|DB|POSTGRES|POSTGRESQL|PG|DATASOURCE)_?(URL|URI|DSN|PASSWORD)$`)

// namesDatabaseServer reports whether a revision has a variable or a secret with which to reach a database server.
func namesDatabaseServer(rev model.Revision) bool {
	for _, value := range rev.Env {
		if pgurl.IsAnyURL(value) {
			return true
		}
	}
	return slices.ContainsFunc(rev.Service.Secrets, databaseSecret.MatchString)
}
