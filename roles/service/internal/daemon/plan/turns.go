// This file limits how many backups a host runs at once, because each run of restic takes a core and much memory.

package plan

import (
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	// backupsInLane is how many backups of one lane run on a host at once.
	backupsInLane = 2
	// turnPatience is how long a backup waits for its turn. It then starts anyway, so that a repository which hangs
	// cannot make the other environments miss their backups.
	turnPatience = taskPatience - 2*time.Minute
)

// A lane is a queue of a host's backups. The scheduled ones have their own, so that they delay no other.
type lane int

const (
	noLane lane = iota // the command waits for no turn
	scheduledLane
	promptLane
)

// laneOf leaves out a drill, of which a host runs one at a time, and the tasks that are quick or part of a restore.
func laneOf(c record.Command) lane {
	switch c.Task {
	case model.BackupTask, model.BackupCheckTask:
		if c.DueAt != nil {
			return scheduledLane
		}
		return promptLane
	case model.BackupBaseTask, model.BackupInterimTask:
		return promptLane
	}
	return noLane
}

// awaitsTurn reports whether a command must wait for the backups of other environments with the same home. The
// databases elsewhere count as having one home.
//
// It counts those that were requested earlier too. So the limit holds although each environment's worker stores its
// own offers.
func (p *Planner) awaitsTurn(c record.Command) bool {
	own := laneOf(c)
	if own == noLane || c.Host != "" || p.age(c.RequestedAt) >= turnPatience || p.isAwaitedByRollout() {
		return false
	}
	ahead := 0
	for _, e := range p.snapshot.Environments {
		if e.Name == p.Name || e.Home.Host != p.Home.Host {
			continue
		}
		for _, other := range e.Commands {
			isFirst := other.Host != "" || other.Ordinal < c.Ordinal
			if laneOf(other) == own && isFirst && !other.State.Final() && len(p.snapshot.Runners(e, other.Task)) > 0 {
				ahead++
			}
		}
	}
	return ahead >= backupsInLane
}

// isAwaitedByRollout reports whether a migration waits for a backup of this environment. That backup begins only after
// an unfinished one, so neither waits for a turn.
func (p *Planner) isAwaitedByRollout() bool {
	for _, source := range p.snapshot.BackupSources {
		if source.Environment != nil && source.Environment.Name == p.Name {
			return true
		}
	}
	return false
}
