// This file finds backups that a drill could not restore, and databases whose backups nothing has proved.

package judge

import (
	"fmt"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// These are the codes of doctor's notes about a database's backup.
const (
	CodeNeverRestored = "FY-SVC-057"
	CodeOutdatedDump  = "FY-SVC-058"
)

// outdatedDumps maps the dump commands that the recipes and guides up to 0.10.0 wrote to the kinds that replace them.
var outdatedDumps = map[string]model.BackupKind{
	`pg_dump -U "${POSTGRES_USER:=postgres}" -d "${POSTGRES_DB:-$POSTGRES_USER}" -Fc -Z0 -f /dumps/db.dump`: model.BackupPostgres,
	`pg_dump -U postgres -Fc -Z0 -f /dumps/db.dump postgres`:                                                model.BackupPostgres,
	`redis-cli -s /data/redis.sock --rdb /dumps/dump.rdb`:                                                   model.BackupRedis,
}

// outdatedDump returns a note if an environment is backed up with one of outdatedDumps.
func outdatedDump(e *record.Environment) (note health.Finding, found bool) {
	steps := e.Live.Revision.Service.Backup
	if len(steps.Dump) == 0 {
		return note, false
	}
	kind, found := outdatedDumps[strings.TrimSpace(steps.Dump[len(steps.Dump)-1])]
	note = health.Finding{
		Code: CodeOutdatedDump, Severity: health.SeverityNote, Summary: e.Name + " is backed up with the dump command of an older recipe",
		Evidence: "its dump lacks roles and further databases, and cannot be loaded once another role has a grant",
		Fix:      fmt.Sprintf("update the recipe's folder, and then repeat its install.sh: forgeyard recipe postgres %s --update", e.Name),
	}
	if kind == model.BackupRedis {
		note.Evidence = "its backups fail when a large queue has been worked off"
		note.Fix = fmt.Sprintf("update the recipe's folder, and then repeat its install.sh: forgeyard recipe redis %s --update", e.Name)
	}
	return note, found && (kind == model.BackupPostgres || !steps.SizeVaries)
}

// forgetfulDump returns a note if an environment has the dump task of the Patroni recipe of 0.10.0 or 0.11.0.
// That task keeps one dump for each hour, so a second deployment deletes the dump from before a migration.
func forgetfulDump(e *record.Environment) (note health.Finding, found bool) {
	script := strings.Join(e.Live.Revision.Service.Tasks["dump"].Run, " ")
	isOfRecipe := strings.Contains(script, "pg_dump") && strings.Contains(script, "restic forget --keep-hourly")
	keepsRecent := strings.Contains(script, "--keep-within ")
	return health.Finding{
		Code: CodeOutdatedDump, Severity: health.SeverityNote,
		Summary:  e.Name + " has the dump task of an older Patroni recipe",
		Evidence: "the next dump in the same hour deletes the one from before a migration",
		Fix:      "adopt the recipe's folder: forgeyard fleet adopt patroni backup.env",
	}, isOfRecipe && !keepsRecent
}

func drillCommand(environment string) string {
	return "forgeyard env backup " + environment + " --drill"
}

// judgeDrills raises one alarm for a drill that has failed, and for one that has been skipped for three weeks.
func (p Place) judgeDrills(j *Judgement) {
	problem := Problem{Code: CodeDrill, Topic: TopicDrill, Fix: "fix the cause, take a backup, and try again: " + drillCommand(p.Name)}
	switch d := p.Drills(); {
	case d.Failure != "":
		problem.About, problem.Detail = "failed", "the drill could not restore the backup: "+d.Failure
	case d.MissedWeeks() && p.DrillsWeekly():
		problem.About, problem.Detail = "missed", "the drill has been skipped for three weeks: "+d.Skipped
		problem.Fix = "fix the cause, and try again: " + drillCommand(p.Name)
	default:
		return
	}
	j.add(problem)
}

// Unproven returns doctor's notes about the databases whose backups may not restore.
func Unproven(s record.Snapshot) (found []health.Finding) {
	for _, e := range s.Environments {
		if e.Deleted || !e.Serves() {
			continue
		}
		if note, forgetful := forgetfulDump(e); forgetful {
			found = append(found, note)
		}
		if e.NewestBackup() == nil {
			continue
		}
		if note, outdated := outdatedDump(e); outdated {
			found = append(found, note)
		}
		service, d := e.Live.Revision.Service, e.Drills()
		underWay := slices.ContainsFunc(e.Commands, func(c record.Command) bool { return c.Task == model.BackupDrillTask })
		if e.HasDatabase(service) && service.DrillObstacle() == "" && d.Passed == nil && d.Failure == "" && !underWay {
			note := health.Finding{
				Code: CodeNeverRestored, Severity: health.SeverityNote, Summary: "no drill has restored the backup of " + e.Name,
				Evidence: d.Skipped, Fix: "run one now: " + drillCommand(e.Name),
			}
			if !e.DrillsWeekly() {
				note.Fix = "remove drill: false from backup in the environment's file, and " + note.Fix
			}
			found = append(found, note)
		}
	}
	return found
}
