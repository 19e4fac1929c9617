// This file chooses the snapshots that an undo restores.

package lineage

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// backupsBefore returns the backups that precede a migration. Where one is missing, it takes the moment at which the
// migration began, or else the last earlier snapshot, whose environment it names in scheduled.
func (h History) backupsBefore(m migration) (backups []model.MigrationBackup, scheduled []string) {
	began, _ := h.Runs[m.run].reached(model.Before)
	for _, b := range h.recordedBefore(m) {
		if !h.isListed(b) {
			if source, err := h.lastBefore(b.Environment, began); err == nil {
				b = model.MigrationBackup{
					Environment: b.Environment, Task: model.BackupTask, Version: m.version,
					At: source.Time(), Snapshot: source.ID(),
				}
				if source.Point.Kind != restorepoint.WAL {
					scheduled = append(scheduled, b.Environment)
				}
			} else if b.Task == "" {
				return nil, nil
			}
		}
		backups = append(backups, b)
	}
	return backups, scheduled
}

// recordedBefore returns the backups that were taken for a migration. Data that needs one and has none gets an entry
// without a task.
func (h History) recordedBefore(m migration) []model.MigrationBackup {
	first := h.Runs[m.run]
	backups := slices.Clone(first.Backups)
	if first.isOthers() {
		isShared := func(b model.MigrationBackup) bool { return slices.Contains(first.Shared, b.Environment) }
		backups = slices.DeleteFunc(backups, func(b model.MigrationBackup) bool { return !isShared(b) })
		// The rest of the data was migrated only by the application's own run.
		isOwn := func(r Run) bool { return !r.isOthers() && r.Version == m.version && len(r.Backups) > 0 }
		if i := slices.IndexFunc(h.Runs[m.run:], isOwn); i >= 0 {
			backups = append(backups, slices.DeleteFunc(slices.Clone(h.Runs[m.run+i].Backups), isShared)...)
		}
	} else if len(backups) > 0 {
		return backups
	}
	for _, l := range h.Listings {
		isOf := func(b model.MigrationBackup) bool { return b.Environment == l.Data }
		if h.isMigrated(l.Data) && !slices.ContainsFunc(backups, isOf) {
			backups = append(backups, model.MigrationBackup{Environment: l.Data})
		}
	}
	return backups
}

// withOtherData completes the backups from before the first of the undone migrations. It adds those of the data that
// only a later one could reach, and returns in stays the data that would keep a migration.
func (h History) withOtherData(
	first []model.MigrationBackup, undone []migration,
) (backups []model.MigrationBackup, stays []string) {
	if len(first) == 0 {
		return nil, nil
	}
	backups = slices.Clone(first)
	for _, data := range h.migratedData() {
		isOf := func(b model.MigrationBackup) bool { return b.Environment == data }
		r, isMigrated := h.firstToChange(data, undone)
		if !isMigrated || slices.ContainsFunc(first, isOf) {
			continue
		}
		if i := slices.IndexFunc(r.Backups, isOf); i >= 0 && h.isListed(r.Backups[i]) {
			backups = append(backups, r.Backups[i])
		} else {
			stays = append(stays, data)
		}
	}
	return backups, stays
}

// migratedData returns the environments whose data an undo must not leave with a migration.
func (h History) migratedData() []string {
	names := slices.Clone(h.Presumed)
	for _, b := range h.Settings.Rollout.Backups() {
		if b.Task == model.BackupTask {
			names = append(names, b.Environment)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// firstToChange returns the run of the first of some migrations that could reach the data, and that it still contains.
func (h History) firstToChange(data string, migrations []migration) (_ Run, found bool) {
	l := h.ledgerOf(data)
	// Data that is not under uses, such as the application's own, is reached without any record.
	needsUses := slices.Contains(slices.Collect(maps.Values(h.Settings.Uses)), data)
	isOf := func(b model.MigrationBackup) bool { return b.Environment == data }
	for _, m := range migrations {
		isSame := func(applied migration) bool { return applied.original == m.original }
		if i := slices.IndexFunc(l.applied, isSame); i >= 0 && l.applied[i].run != unrecorded {
			r := h.Runs[l.applied[i].run]
			if !needsUses || slices.Contains(r.Uses, data) || slices.ContainsFunc(r.Backups, isOf) {
				return r, true
			}
		}
	}
	return Run{}, false
}

// isMigrated reports whether the application's migrations are known to change some of its data. That excludes a queue
// and its uploads, which [DataOf] only guesses.
func (h History) isMigrated(data string) bool {
	isOf := func(b model.MigrationBackup) bool { return b.Environment == data }
	return h.listingOf(data).IsDatabase || slices.ContainsFunc(h.Settings.Rollout.Backups(), isOf)
}

func (h History) listingOf(data string) Listing {
	if i := slices.IndexFunc(h.Listings, func(l Listing) bool { return l.Data == data }); i >= 0 {
		return h.Listings[i]
	}
	return Listing{}
}

// isListed reports whether a backup has a snapshot that may still exist.
func (h History) isListed(b model.MigrationBackup) bool {
	l, isIts := h.listingOf(b.Environment), func(s model.Snapshot) bool { return s.ID == b.Snapshot }
	if point, isPoint := model.ParseMoment(b.Snapshot); isPoint {
		return wire.MayHave(l.Spans, point)
	}
	return b.Snapshot != "" && (!l.Complete || slices.ContainsFunc(l.Snapshots, isIts))
}

// lastBefore returns the newest data of an environment from before a migration that began at a time.
func (h History) lastBefore(data string, began time.Time) (restorepoint.Source, error) {
	l := h.listingOf(data)
	known := record.Recorded{Snapshots: l.Snapshots}
	for i, span := range l.Spans {
		isOpen := i == len(l.Spans)-1 && l.WAL.History == span.History
		if isOpen && l.WAL.Current && began.After(span.To) {
			span.To = began
		} else if isOpen && l.WAL.SafeUntil.After(span.To) {
			span.To = l.WAL.SafeUntil
		}
		known.Spans = append(known.Spans, span.Span)
	}
	catalogue := known.Catalogue()
	for _, r := range h.Restores {
		if r.Data == data {
			catalogue.Switches = append(catalogue.Switches, restorepoint.Switch{Time: r.At, Source: r.Snapshot.ID})
		}
	}
	plan, err := restorepoint.Choose(catalogue, restorepoint.BeforeMigration(began))
	return plan.Source, err
}

// beganAt returns the time up to which a snapshot has every write. It prefers the clock that the rollouts use.
func beganAt(s model.Snapshot) time.Time { return cmp.Or(s.RequestedAt, s.Time) }
