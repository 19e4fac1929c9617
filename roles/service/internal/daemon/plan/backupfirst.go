// This file implements the phase in which a rollout backs up data before its migration.
//
// The rollout chooses and stores the ids of the backup runs when it begins. In this phase it requests each run once no other run of the same task is
// unfinished.
// A new coordinator therefore continues with the same runs, and a run that began before the phase never counts.

package plan

import (
	"fmt"
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// chooseBackups returns the backups that a rollout must take, each with a new command id.
func (p *Planner) chooseBackups(r *record.Rollout) []model.MigrationBackup {
	if r.Restore != nil && r.PartOfUndo() && !r.UndoPart().SkipBackup && !r.Restore.SavesDiscarded {
		// This restore does not back up the discarded data afterwards, so it needs a backup before the switch.
		return []model.MigrationBackup{{Environment: p.Name, Task: model.BackupTask, Version: r.Revision.Version, Command: ulid.Make().String()}}
	}
	if !runsBefore(r) {
		return nil
	}
	backups := p.BackupsFirst(r.Policy)
	for i := range backups {
		backups[i].Version, backups[i].Command = r.Revision.Version, ulid.Make().String()
	}
	return backups
}

func backsUpFirst(r *record.Rollout) bool { return len(r.Progress.Backups) > 0 }

// backupFailure returns why a backup of the present phase has failed or cannot run, or "".
func (p *Planner) backupFailure(r *record.Rollout) string {
	if r.Progress.Phase != model.BackUp {
		return ""
	}
	for _, b := range r.Progress.Backups {
		switch cause := p.whyNoBackup(b); {
		case cause == "", r.PartOfUndo() && p.isStored(b):
		case r.PartOfUndo():
			return "the present data was not replaced, because it was not backed up: " + cause + "; --skip-backup goes on without that"
		default:
			return fmt.Sprintf("nothing was migrated, because %s was not backed up: %s; fix that and deploy again, "+
				"or go on without a backup: forgeyard env deploy %s %s%s --skip-backup", b.Environment, cause, p.Name, r.Revision.Version, consentFlags(r, nil))
		}
	}
	return ""
}

func (p *Planner) whyNoBackup(b model.MigrationBackup) string {
	source := p.snapshot.BackupSources[b.Command]
	e, run := source.Environment, source.Run
	if obstacle := record.BackupObstacle(e, b); obstacle != "" {
		return obstacle
	}
	present, absent := p.snapshot.Place(e, e.Live.Selector)
	switch {
	// A stray application does not keep the others from migrating.
	case run != nil && (run.State == model.CommandSucceeded || run.ID == e.LastBackup.Identity.StrayBackup):
		// The newest backup need not be the one that this rollout requested. A later one is just as good, because the migration has not begun.
		if id, at := e.NewestRestorable(); b.Task == model.BackupTask && (id == "" || at.Before(run.RequestedAt)) {
			return "its present repository has no new snapshot"
		}
		return e.LastBackup.Identity.Last.Refusal(e.Name, p.Name)
	case run != nil && run.State.Final():
		return fmt.Sprintf("its task %s has ended as %s: %s", b.Task, run.State, run.Reason)
	case len(present)+len(absent) == 0:
		return "it has no host"
	case len(present) == 0 && !slices.ContainsFunc(absent, func(host string) bool { return !p.lost(host) }):
		return fmt.Sprintf("%s has been absent for %s", record.Names(absent), record.TokenTTL)
	}
	return ""
}

// awaitBackups requests the backups that the rollout needs, and reports whether it must still wait for
// any. Once all have finished, it records their results. Call it only if backupFailure found no failure.
func (p *rolloutPlanner) awaitBackups(r *record.Rollout) (waits bool) {
	taken := slices.Clone(r.Progress.Backups)
	for i, b := range taken {
		switch source := p.snapshot.BackupSources[b.Command]; {
		case source.Run == nil && p.isOfOwnVolumes(b) && p.awaitsOtherBackups(r): // Rows refer to files.
			waits = true
		case source.Run == nil && source.Environment.OpenStart(taskFor(r, b, source.Environment)) == nil:
			b.Task = taskFor(r, b, source.Environment)
			p.backups = append(p.backups, b)
			waits = true
		case source.Run == nil || !source.Run.State.Final():
			waits = true
		case b.Task == model.BackupTask:
			taken[i].Snapshot, taken[i].At = source.Environment.NewestRestorable()
		default:
			taken[i].At = source.Run.RequestedAt
		}
	}
	if !waits {
		r.Progress.Backups = taken
		p.backUpFilesToo(r)
	}
	return waits
}

func (p *Planner) isOfOwnVolumes(b model.MigrationBackup) bool {
	return b.Environment == p.Name && b.Task == model.BackupTask
}

// awaitsOtherBackups reports whether a backup of a rollout is unfinished, apart from that of its own volumes.
func (p *Planner) awaitsOtherBackups(r *record.Rollout) bool {
	return slices.ContainsFunc(r.Progress.Backups, func(b model.MigrationBackup) bool {
		run := p.snapshot.BackupSources[b.Command].Run
		return !p.isOfOwnVolumes(b) && (run == nil || !run.State.Final())
	})
}

// backUpFilesToo requests a backup of the application's volumes once its database has one, so that a recovery finds
// the files to which the rows refer. The rollout does not wait for it, and an undo does not restore it.
// It leaves out a backup that would stop the application, and one whose repository may not exist yet.
func (p *rolloutPlanner) backUpFilesToo(r *record.Rollout) {
	if !p.Serves() || p.NewestBackup() == nil || slices.ContainsFunc(r.Progress.Backups, p.isOfOwnVolumes) {
		return
	}
	if s := p.Live.Revision.Service; len(s.Volumes) > 0 && !s.Backup.Stop && p.OpenStart(model.BackupTask) == nil {
		backup := model.MigrationBackup{Environment: p.Name, Task: model.BackupTask, Command: ulid.Make().String()}
		p.backups = append(p.backups, backup)
	}
}
