// This file decides what an undo takes back. Its wording is in advice.go.

package lineage

import (
	"maps"
	"slices"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// obstacle says why there can be no undo.
type obstacle int

const (
	none              obstacle = iota
	neverMigrated              // no stored rollout has run a migration
	unknownContents            // the data comes from a snapshot whose migrations were not recorded
	neverLive                  // the named version has never been live
	alreadyBefore              // the data is older than the migration of the named version
	onlyCodeIsNewer            // the data has no migration that followed the named version
	dataIsBehind               // the data has nothing to take back, and lacks the live version's migration
	cameWithSnapshot           // the migration is known only from a snapshot's mark
	nothingFits                // no stored version fits the earlier data, and the present data does not fit either
	nothingWasLive             // no stored version was live before the migration
	notBackedUp                // no snapshot precedes the migration
	backedUpByTask             // a task of the user's own has taken the backup
	databaseAbandoned          // the application no longer uses the environment that was backed up
	partlyBackedUp             // some of the data has no backup from before the migration
)

// decision is an undo's plan without its sentences.
type decision struct {
	model.UndoPlan
	obstacle obstacle
	backup   model.MigrationBackup // the backup that backedUpByTask or databaseAbandoned is about
	stays    []string              // the data that partlyBackedUp is about
}

func (d decision) refused(o obstacle) decision {
	d.obstacle = o
	return d
}

// PlanUndo plans to take back the newest migration, or all that have followed the version to, if that is not "".
// Without a version it never goes beyond the migration that began last, so that repeating a finished undo discards
// nothing.
func (h History) PlanUndo(to string) model.UndoPlan {
	d := h.decideUndo(to)
	d.Obstacle, d.Advice = h.explain(d)
	return d.UndoPlan
}

func (h History) decideUndo(to string) decision {
	l := h.current()
	d := decision{UndoPlan: model.UndoPlan{Environment: h.Settings.Name, To: to, Version: to}}
	var undone []migration
	switch target := h.lastLive(len(h.Runs), func(r Run) bool { return r.Version == to }); {
	case l.newest.id == "":
		return d.refused(neverMigrated)
	case l.unknown && l.asLoaded:
		return d.refused(unknownContents)
	case to != "" && target < 0:
		return d.refused(neverLive)
	case to != "" && h.lacks(l, h.Runs[target]):
		return d.refused(alreadyBefore)
	case to != "":
		undone = h.later(l, to)
	case l.index(l.newest.id) >= 0:
		undone = l.applied[l.index(l.newest.id):]
	}
	if len(undone) == 0 {
		return h.withoutRestore(d)
	}
	first := undone[0]
	d.Migration, d.Undoes = first.id, h.withCopies(undone)
	if first.run == unrecorded {
		return d.refused(cameWithSnapshot)
	}
	l.applied = l.applied[:l.index(first.id)]
	prior := h.lastLive(len(h.Runs), func(r Run) bool { return r.Version == to })
	if to == "" {
		if prior = h.priorOf(first, l); prior < 0 {
			return h.withoutPriorVersion(d)
		}
		d.Version = h.Runs[prior].Version
	}
	d.Remains = versionsOf(h.later(l, d.Version))
	d.Backups, d.Scheduled = h.backupsBefore(first)
	d.Backups, d.stays = h.withOtherData(d.Backups, undone)
	d.Migrates = h.lacks(l, h.Runs[prior]) || len(d.Scheduled) > 0 && h.after(d.Backups).lacksAnywhere(h.Runs[prior])
	return h.checkBackups(d)
}

// priorOf returns the index of the run to which the undo of a migration returns, or -1. It prefers one whose own
// migration the earlier data contains.
func (h History) priorOf(m migration, earlier ledger) int {
	if i := h.lastLive(m.run, func(r Run) bool { return h.precedes(r, m) && !h.lacks(earlier, r) }); i >= 0 {
		return i
	}
	return h.lastLive(m.run, func(r Run) bool { return h.precedes(r, m) && r.HasBefore && h.mayReturn(r) })
}

// precedes reports whether an earlier live run has code to which an undo of the migration could return.
func (h History) precedes(r Run, m migration) bool {
	return h.original(r.Version) != m.original && !h.wasRolledBack(r, m.run)
}

// withoutPriorVersion refuses to take back a migration, because no version can start on the data from before it.
func (h History) withoutPriorVersion(d decision) decision {
	if h.lacks(h.current(), h.served()) {
		return d.refused(nothingFits)
	}
	return d.refused(nothingWasLive)
}

// withCopies returns the versions of migrations, each followed by the other versions with the same code.
func (h History) withCopies(migrations []migration) (versions []string) {
	for _, m := range migrations {
		versions = append(versions, m.version)
		for _, r := range h.Runs {
			if !slices.Contains(versions, r.Version) && h.original(r.Version) == m.original {
				versions = append(versions, r.Version)
			}
		}
	}
	return versions
}

// withoutRestore completes the decision for data that has no migration to take back.
func (h History) withoutRestore(d decision) decision {
	served := h.served().Version
	if d.Version != "" && d.Version != served {
		return d.refused(onlyCodeIsNewer)
	}
	if m := h.Mismatch(); m != nil && m.Behind {
		return d.refused(dataIsBehind)
	}
	d.Done, d.Version, d.Remains = true, served, versionsOf(h.later(h.current(), served))
	return d
}

// checkBackups refuses an undo whose data Forgeyard cannot restore, or must not.
func (h History) checkBackups(d decision) decision {
	if len(d.Backups) == 0 {
		return d.refused(notBackedUp)
	}
	present := slices.AppendSeq(append(DataOf(h.Settings), h.Settings.Name), maps.Values(h.Settings.Uses))
	for _, d.backup = range d.Backups {
		if d.backup.Snapshot == "" {
			return d.refused(backedUpByTask)
		}
		if !slices.Contains(present, d.backup.Environment) {
			return d.refused(databaseAbandoned)
		}
	}
	if len(d.stays) > 0 {
		return d.refused(partlyBackedUp)
	}
	return d
}

// AdviseUndo plans to take back the newest migration. If that is already undone, it plans to take back those that have
// followed version. It sets To, so that the printed command restores the same snapshot after later migrations. To stays
// empty if it would take back an earlier one too.
func (h History) AdviseUndo(version string) model.UndoPlan {
	plan := h.PlanUndo("")
	if plan.Migration == "" { // The newest migration has been undone, but an earlier one remains.
		return h.PlanUndo(version)
	}
	if named := h.PlanUndo(plan.Version); named.Migration == plan.Migration {
		return named
	}
	return plan
}
