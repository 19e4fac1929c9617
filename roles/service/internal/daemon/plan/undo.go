// This file holds the rollouts of an undo back until the application has stopped.

package plan

import (
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// holdTime limits how long a restore waits for a client that asks for each step of an undo, because no other rollout of
// its environment can begin meanwhile.
const holdTime = 2 * time.Hour

func (p *Planner) awaitsApplication(r *record.Rollout) bool {
	switch {
	case r.Progress.Phase != model.Hold:
		return false
	case !r.PartOfUndo():
		return p.awaitedUser(r) != ""
	}
	return r.IsCheck() || !p.snapshot.Undos[r.UndoPart().ID].Stopped
}

// holds reports whether a restore waits for applications to stop before its switch.
func holds(r *record.Rollout) bool { return r.PartOfUndo() || len(r.StoppedUsers()) > 0 }

// undoFailure returns why a rollout of an undo must revert, or "".
func (p *Planner) undoFailure(r *record.Rollout) string {
	if !r.PartOfUndo() || r.Progress.Applying > 0 {
		return ""
	}
	part := r.UndoPart()
	undo, unfinished := p.snapshot.Undos[part.ID]
	if !unfinished {
		return "the undo of " + part.Environment + " was given up"
	}
	if undo.Phase == "" && p.awaitsApplication(r) && p.age(r.Progress.Since) > holdTime {
		return fmt.Sprintf("%s was not stopped within %s; to continue: forgeyard env undo %[1]s", part.Environment, holdTime)
	}
	return ""
}

// isStored reports whether a backup has stored its snapshot. Its task still fails if that has shrunk, as it does after a migration has dropped a table.
func (p *Planner) isStored(b model.MigrationBackup) bool {
	source := p.snapshot.BackupSources[b.Command]
	e, run := source.Environment, source.Run
	return e != nil && run != nil && e.NewestBackup() != nil && !e.LastBackup.At.Before(run.RequestedAt)
}
