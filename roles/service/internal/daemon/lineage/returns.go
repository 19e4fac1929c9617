// This file decides with which version an application starts again after its data has been replaced.

package lineage

import (
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// after returns the history as it will be once the backups have been restored.
func (h History) after(backups []model.MigrationBackup) History {
	h.Restores = slices.Clone(h.Restores)
	last := time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, b := range backups {
		h.Restores = append(h.Restores, Restore{
			Data: b.Environment, From: b.Environment, At: last, Snapshot: model.Snapshot{ID: b.Snapshot, Time: b.At},
		})
	}
	return h
}

// lacksAnywhere reports whether any of the application's data lacks a migration that a run needs.
func (h History) lacksAnywhere(r Run) bool {
	return slices.ContainsFunc(DataOf(h.Settings), func(data string) bool {
		l := h.ledgerOf(data)
		return h.lacks(l, r) || h.followsLost(l, r)
	})
}

// mayReturn reports whether a run's version may be started although nobody has named it.
func (h History) mayReturn(r Run) bool {
	return !r.FailedWatch && !slices.Contains(h.Undone, r.Version)
}

// AfterUndo says how the application starts again after the undo of another one, which serves the version theirs.
// The result changes is false if it starts as it was.
func (h History) AfterUndo(plan model.UndoPlan, theirs string) (r model.Return, changes bool) {
	h = h.after(plan.Backups)
	served, isKin := h.served(), strings.HasPrefix(plan.Environment, h.Settings.Project()+"/")
	isUndone := func(r Run) bool { return isKin && slices.Contains(plan.Undoes, r.Version) }
	fits := func(r Run) bool { return !isUndone(r) && !h.lacksAnywhere(r) }
	r = model.Return{Environment: h.Settings.Name, Version: served.Version}
	switch {
	case fits(served), isKin && served.Version == plan.Version:
		return r, false
	case isUndone(served), isKin && served.Version == theirs:
		r.Version = plan.Version
		return r, true
	}
	if i := h.lastLive(len(h.Runs), func(r Run) bool { return h.mayReturn(r) && fits(r) }); i >= 0 {
		r.Version = h.Runs[i].Version
		return r, true
	}
	r.Migrates = true
	return r, served.HasBefore
}

// AfterRestore returns the version that fits the data, if a restore since a time has left that without the migration of
// the version that was served last. Otherwise it returns "". The result mayStay is false if an undo has taken the last
// version back.
//
// Data with a later migration changes no version, because the team may have rolled that one back for a reason. Neither
// does another environment's data.
func (h History) AfterRestore(since time.Time) (version string, mayStay bool) {
	isRecent := func(r Restore) bool { return r.From == r.Data && !r.At.Before(since) }
	m := h.Mismatch()
	if m == nil || !m.Behind || !h.isMigrated(m.Data) || !slices.ContainsFunc(h.Restores, isRecent) {
		return "", true
	}
	if h.mayReturn(Run{Version: m.Fits, FailedWatch: m.FailedWatch}) {
		version = m.Fits
	}
	return version, !m.Undone
}

// VersionForOwn is like AfterRestore for a coming restore of the application's own volumes. The id "" stands for the
// newest snapshot.
func (h History) VersionForOwn(id string) string {
	for _, s := range h.listingOf(h.Settings.Name).Snapshots {
		// The time of discarded data says nothing about its migrations.
		if s.DiscardedBy == "" && (id == "" || strings.HasPrefix(id, s.ID)) {
			backup := model.MigrationBackup{Environment: h.Settings.Name, Snapshot: s.ID, At: beganAt(s)}
			version, _ := h.after([]model.MigrationBackup{backup}).AfterRestore(time.Time{})
			return version
		}
	}
	return ""
}
