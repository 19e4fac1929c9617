// This file requests the backups that follow a restore: first of the data that it has set aside, and then of the
// restored data. Until the second one, the newest snapshot is of data that the team no longer wants.

package plan

import (
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/home"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// undoPrecedence is how long these backups wait for an undo to open the site, which they would delay.
const undoPrecedence = 2 * time.Minute

// replacementBy describes a restore that is going live, if backups follow it or it has renamed a database.
// Otherwise it returns nil.
func (p *Planner) replacementBy(r *record.Rollout) *home.Replacement {
	aside := p.StepsOf(r.ID).Aside
	if !r.Restore.BacksUp && aside == "" || p.Served == nil {
		return nil
	}
	replaced := &home.Replacement{
		Discarded: wire.Discarded{Rollout: r.ID, Version: p.Served.Revision.Version, At: p.now()},
		Restored:  r.Progress.Restored,
		Saves:     r.Restore.SavesDiscarded && (aside != "" || !r.Restore.External),
		Aside:     aside,
		NoBackups: !r.Restore.BacksUp,
	}
	if part := r.UndoPart(); part != nil {
		replaced.UndoOf = part.Environment
	}
	return replaced
}

// followRestore requests the next backup that a restore owes.
func (p *commandPlanner) followRestore() {
	if !p.OwesBackups() {
		return
	}
	replaced, after := p.Home.Replaced, &p.LastBackup.AfterRestore
	if after.Rollout != replaced.Rollout {
		*after = record.AfterRestore{Rollout: replaced.Rollout}
		p.expectSizeOf(replaced.Restored)
		p.commands.Backup = &p.LastBackup
	}
	switch {
	case replaced.NoBackups, p.Deleted || p.Settings.Backup == nil || p.Home.Generation != p.term.Generation:
		after.Done = true
	case p.isBackingUp() || p.undoIsSwitching(replaced):
		return
	case replaced.Saves && after.Discarded == "":
		after.Discarded = p.addBackup(record.CommandRequest{Extra: true, Discarded: &replaced.Discarded})
	default:
		after.Restored = p.addBackup(record.CommandRequest{Extra: true})
		after.Done = true
	}
	p.commands.Backup = &p.LastBackup
}

// expectSizeOf makes a restored snapshot the one with which the next backup's size is compared. The team has asked for
// that data, however much larger the discarded data was.
func (p *commandPlanner) expectSizeOf(restored model.Snapshot) {
	if p.Served == nil || restored.Dump != p.Served.Revision.Service.Backup.Loads() {
		restored.Bytes = 0 // A server's files are not comparable with its dump.
	}
	restored.Migrations, restored.DiscardedBy = "", ""
	p.LastBackup.Sound, p.LastBackup.Shrunk = restored, ""
}

func (p *commandPlanner) isBackingUp() bool {
	isOpenBackup := func(c record.Command) bool { return c.Task == model.BackupTask && !c.State.Final() }
	return slices.ContainsFunc(p.Commands, isOpenBackup) || slices.ContainsFunc(p.commands.Added, isOpenBackup)
}

func (p *commandPlanner) undoIsSwitching(replaced *home.Replacement) bool {
	for _, undo := range p.snapshot.Undos {
		ownsRestore := undo.Restores[p.Name] == replaced.Rollout || undo.Start == replaced.Rollout
		if ownsRestore && !undo.NeedsHelp() && p.age(replaced.At) < undoPrecedence {
			return true
		}
	}
	return false
}

func (p *commandPlanner) addBackup(request record.CommandRequest) (id string) {
	c := model.Command{ID: ulid.Make().String(), Task: model.BackupTask, State: model.CommandWaiting}
	p.commands.Added = append(p.commands.Added, record.Command{Command: c, Request: request})
	return c.ID
}

// recordDiscarded stores how the backup of discarded data has ended.
func (p *commandPlanner) recordDiscarded(c record.Command) {
	after := &p.LastBackup.AfterRestore
	if after.Snapshot == "" {
		after.Failure = c.Reason
	}
	p.commands.Backup = &p.LastBackup
}

// recordDiscardedSnapshot lists a snapshot of discarded data. It never counts as the last backup.
func (p *commandPlanner) recordDiscardedSnapshot(result wire.BackupResult) {
	if after := &p.LastBackup.AfterRestore; after.Rollout == result.Taken.DiscardedBy {
		after.Snapshot = result.Taken.ID
	}
	if p.IsExternal() {
		saved := wire.SavedAside{Rollout: result.Taken.DiscardedBy, Snapshot: result.Taken.ID, At: p.now()}
		p.LastBackup.Asides = append(slices.Clip(p.LastBackup.Asides), saved)
	}
	p.commands.Backup, p.commands.Snapshots = &p.LastBackup, result.Snapshots
}
