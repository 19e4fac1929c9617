// This file orders the log of a PostgreSQL or the journal of files, requests its bases, and records what its tasks have
// found.

package plan

import (
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// logOn returns the repository in which a host is to store the log, or "".
func (p *Planner) logOn(h model.Host) string {
	lacksJournal := p.term.Feature < fsm.Feature14 || !wire.Can(h, wire.Journal)
	if !p.MayKeepLog() || p.Home.Host != h.Name || p.HasJournal() && lacksJournal {
		return ""
	}
	return p.Settings.Backup.Repository
}

// requestBase answers each of the home's requests for a base once. It waits for the first backup, which shows that the
// repository exists.
func (p *commandPlanner) requestBase() {
	due := p.LogReport().BaseDue
	if due.IsZero() || p.NewestBackup() == nil || due.Equal(p.LastBackup.Log.Answered) || p.usesRepository() {
		return
	}
	p.LastBackup.Log.Answered, p.commands.Backup = due, &p.LastBackup
	p.addForHome(model.BackupBaseTask)
}

// recordLog stores the part of a task's result that concerns the log.
func (p *commandPlanner) recordLog(result wire.BackupResult, c record.Command) {
	if result.Log != nil {
		p.LastBackup = p.LastBackup.In(result.Repository)
		p.LastBackup.Log, p.commands.Backup = p.LastBackup.Log.After(*result.Log, c.RequestedAt), &p.LastBackup
	}
}

// taskFor returns the task that takes one of a rollout's backups.
func taskFor(r *record.Rollout, b model.MigrationBackup, source *record.Environment) string {
	if b.Task == model.BackupTask && r.Restore == nil && source.TakesPoints() {
		return model.BackupPointTask
	}
	return b.Task
}
