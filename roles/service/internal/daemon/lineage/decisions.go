// This file decides whether the data fits the live version, and what an undo takes back.

package lineage

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// lastLive returns the index of the last run before end that went live and passes the test, or -1.
func (h History) lastLive(end int, test func(Run) bool) int {
	for i, r := range slices.Backward(h.Runs[:end]) {
		if r.Live && test(r) {
			return i
		}
	}
	return -1
}

func (h History) served() Run {
	if i := h.lastLive(len(h.Runs), func(Run) bool { return true }); i >= 0 {
		return h.Runs[i]
	}
	return Run{}
}

// firstLive returns the index of the run in which a version first went live, or -1.
func (h History) firstLive(version string) int {
	return slices.IndexFunc(h.Runs, func(r Run) bool { return r.Live && r.Version == version })
}

// wasRolledBack reports whether an older version took the place of a live run before end.
func (h History) wasRolledBack(r Run, end int) bool {
	following := h.Runs[slices.IndexFunc(h.Runs, func(other Run) bool { return other.ID == r.ID }):end]
	next := slices.IndexFunc(following, func(other Run) bool { return other.Live && other.Version != r.Version })
	return next >= 0 && h.firstLive(following[next].Version) < h.firstLive(r.Version)
}

// later returns the migrations in the data that have followed a version.
func (h History) later(l ledger, version string) []migration {
	for i, m := range slices.Backward(l.applied) {
		if m.version == version {
			return l.applied[i+1:]
		}
	}
	first := h.firstLive(version)
	for i, m := range l.applied {
		if first >= 0 && m.id > h.Runs[first].ID {
			return l.applied[i:]
		}
	}
	return nil
}

// Mismatch reports whether a restore has left data that may not fit the version that was served last.
func (h History) Mismatch() *model.Mismatch {
	served := h.served()
	for _, data := range DataOf(h.Settings) {
		l := h.ledgerOf(data)
		if ahead := l.asLoaded && len(h.later(l, served.Version)) > 0; !ahead && !l.lacks(served) {
			continue
		}
		m := &model.Mismatch{Data: data, Version: served.Version, Behind: l.lacks(served), Migration: l.top().version}
		m.TakenBack = m.Behind && h.hadMigratedBy(served.Version, l.taken)
		fits := func(r Run) bool { return !l.lacks(r) && len(h.later(l, r.Version)) == 0 && !h.followsLost(l, r) }
		if i := h.lastLive(len(h.Runs), func(r Run) bool { return !r.FailedWatch && fits(r) }); i >= 0 {
			m.Fits = h.Runs[i].Version
		} else if i := h.lastLive(len(h.Runs), fits); i >= 0 {
			m.Fits, m.FailedWatch = h.Runs[i].Version, true
		}
		return m
	}
	return nil
}

// hadMigratedBy reports whether the last migration of a version had finished well before a snapshot was taken. The margin
// covers the hosts' clocks, and the time between reading a snapshot's marks and starting it.
func (h History) hadMigratedBy(version string, taken time.Time) bool {
	const margin = 30 * time.Second
	for _, r := range slices.Backward(h.Runs) {
		_, migrated := r.reached(model.Before)
		if finished, ok := r.reached(model.Canary); migrated && ok && r.Version == version {
			return taken.Sub(finished) > margin
		}
	}
	return false
}

// followsLost reports whether a version without a migration of its own first went live after one whose migration the data lacks.
func (h History) followsLost(l ledger, r Run) bool {
	base := h.lastLive(h.firstLive(r.Version), func(other Run) bool { return other.HasBefore })
	return !r.HasBefore && base >= 0 && l.lacks(h.Runs[base])
}

// current returns the ledger from which an undo is planned: that of the first data that still contains the newest migration.
func (h History) current() ledger {
	names := DataOf(h.Settings)
	for _, data := range names {
		if l := h.ledgerOf(data); l.index(l.newest.id) >= 0 {
			return l
		}
	}
	return h.ledgerOf(names[0])
}

// HasMigratedSince reports whether the data contains a migration that has followed a version.
func (h History) HasMigratedSince(version string) bool { return len(h.later(h.current(), version)) > 0 }

// PlanUndo plans to take back the newest migration, or all that have followed the version to, if that is not "".
// Without a version it never goes beyond the migration that began last, so that repeating a finished undo discards nothing.
func (h History) PlanUndo(to string) model.UndoPlan {
	name, l := h.Settings.Name, h.current()
	plan := model.UndoPlan{Environment: name, To: to, Version: to}
	refuse := func(obstacle string) model.UndoPlan {
		plan.Obstacle, plan.Advice = obstacle, "see: forgeyard env history "+name
		return plan
	}
	var undone []migration
	switch target := h.lastLive(len(h.Runs), func(r Run) bool { return r.Version == to }); {
	case l.newest.id == "":
		plan.Obstacle, plan.Advice = "no stored rollout of "+name+" has run a migration", "to go back to the previous code: forgeyard env rollback "+name
		return plan
	case l.unknown && l.asLoaded:
		return refuse("the data was restored from a snapshot whose migrations were not recorded")
	case to != "" && target < 0:
		return refuse(fmt.Sprintf("%.140s has never been live in %s", to, name))
	case to != "" && l.lacks(h.Runs[target]):
		return refuse("the data has already gone back to before the migration of " + to)
	case to != "":
		undone = h.later(l, to)
	case l.index(l.newest.id) >= 0:
		undone = l.applied[l.index(l.newest.id):]
	}
	if len(undone) == 0 {
		return h.withoutRestore(plan)
	}
	first := undone[0]
	plan.Migration, plan.Undoes = first.id, versionsOf(undone)
	if first.run == unrecorded {
		return refuse("the migration of " + first.version + " came with a snapshot, and this fleet has no record of the backup before it")
	}
	l.applied = l.applied[:l.index(first.id)]
	if to == "" {
		prior := h.lastLive(first.run, func(r Run) bool { return r.Version != first.version && !l.lacks(r) && !h.wasRolledBack(r, first.run) })
		if served := h.served(); prior < 0 && h.current().lacks(served) {
			plan.Obstacle = "no stored version fits the data from before the migration of " + first.version
			plan.Advice = fmt.Sprintf("to run the migration of %s on the present data: forgeyard env deploy %s %[1]s --wait", served.Version, name)
			return plan
		}
		if prior < 0 {
			return refuse("no stored version was live before the migration of " + first.version)
		}
		plan.Version = h.Runs[prior].Version
	}
	plan.Remains, plan.Backups = versionsOf(h.later(l, plan.Version)), h.Runs[first.run].Backups
	if plan.Obstacle = cmp.Or(withoutSnapshot(plan), h.movedAway(plan)); plan.Obstacle != "" {
		plan.Advice = "if the migration has harmed the data, close the site with env maintenance, and restore that data yourself"
		if plan.Version != h.served().Version {
			plan.Advice += fmt.Sprintf("; then bring the old code back: forgeyard env rollback %s --to %s --wait", name, plan.Version)
		}
	}
	return plan
}

// AdviseUndo plans to take back the newest migration. If that is already undone, it plans to take back those that have followed version.
// It sets To, so that the printed command restores the same snapshot after later migrations. To stays empty if it would take back an earlier one too.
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

// withoutRestore completes a plan for data that has no migration to take back.
func (h History) withoutRestore(plan model.UndoPlan) model.UndoPlan {
	switch m, served := h.Mismatch(), h.served().Version; {
	case plan.Version != "" && plan.Version != served:
		plan.Obstacle = "the data has no migration that followed " + plan.Version
		plan.Advice = fmt.Sprintf("to bring that code back: forgeyard env rollback %s --to %s --wait", plan.Environment, plan.Version)
	case m != nil && m.Behind:
		problem, ways := m.Explain(plan.Environment)
		plan.Obstacle, plan.Advice = problem, ways[len(ways)-1]
		if m.TakenBack {
			plan.Advice = ways[0]
		}
	default:
		plan.Done, plan.Version, plan.Remains = true, served, versionsOf(h.later(h.current(), served))
	}
	return plan
}

// withoutSnapshot explains why Forgeyard cannot restore the data of a plan, or returns "".
func withoutSnapshot(plan model.UndoPlan) string {
	if len(plan.Backups) == 0 {
		return "no backup was taken before the migration of " + plan.Undoes[0] + ", because rollout.backup_first was not set or was skipped"
	}
	for _, b := range plan.Backups {
		if b.Snapshot == "" {
			return fmt.Sprintf("the backup before the migration of %s was made by the task %s of %s at %s, so only you can restore it",
				plan.Undoes[0], b.Task, b.Environment, b.At.UTC().Format("2006-01-02 15:04:05 UTC"))
		}
	}
	return ""
}

// movedAway explains that a plan would restore a database which the application has left since, or returns "".
func (h History) movedAway(plan model.UndoPlan) string {
	present := slices.AppendSeq(append(DataOf(h.Settings), h.Settings.Name), maps.Values(h.Settings.Uses))
	for _, b := range plan.Backups {
		if !slices.Contains(present, b.Environment) {
			return fmt.Sprintf("the backup before the migration of %s is of %s, which is no longer under uses or rollout.backup_first",
				plan.Undoes[0], b.Environment)
		}
	}
	return ""
}

func versionsOf(migrations []migration) (versions []string) {
	for _, m := range migrations {
		versions = append(versions, m.version)
	}
	return versions
}
