// This file adds the drills that are due, and records how they end.
//
// A drill has no cron expression. An environment's tasks are planned whenever one of them ends, so a drill follows the backup that it restores.

package plan

import (
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// scheduleDrill adds a drill if one is due, unless a rollout or another task of the backup is in progress.
func (p *commandPlanner) scheduleDrill() {
	if !p.usesRepository() && p.DrillDue(p.now()) {
		drill := model.Command{ID: ulid.Make().String(), Task: model.BackupDrillTask, DueAt: new(p.now()), State: model.CommandWaiting}
		p.commands.Added = append(p.commands.Added, record.Command{Command: drill})
	}
}

// usesRepository reports whether a rollout or a task of the backup is in progress, or is about to be requested.
// The tasks in except do not count.
func (p *commandPlanner) usesRepository(except ...string) bool {
	isOpen := func(c record.Command) bool {
		return model.IsBackupTask(c.Task) && !c.State.Final() && !slices.Contains(except, c.Task)
	}
	hasTask := slices.ContainsFunc(p.Commands, isOpen) || slices.ContainsFunc(p.commands.Added, isOpen)
	return p.Running != nil || hasTask || p.OwesBackups()
}

// recordDrill stores the outcome of a drill that has just ended.
func (p *commandPlanner) recordDrill(c record.Command) {
	if p.Settings.Backup == nil || p.Served == nil {
		return
	}
	var passed *model.Drill
	for _, report := range p.Reports[c.Host].Commands {
		if report.ID != c.ID || report.Backup == nil {
			continue
		}
		if report.Backup.Repository != p.Settings.Backup.Repository { // The repository has changed during the drill.
			return
		}
		passed = report.Backup.Drill
	}
	method := record.BackupMethod(p.Served)
	if c.Revision != "" && c.Revision != p.Served.Revision.ID { // A rollout has come between, so the drill may have used another method.
		method = ""
	}
	p.LastBackup = p.LastBackup.In(p.Settings.Backup.Repository)
	p.LastBackup.Drills = p.LastBackup.Drills.After(c.Command, passed, method, p.now())
	p.LastBackup.Drills.Settings = p.LastBackup.Log.Settings
	p.commands.Backup = &p.LastBackup
}
