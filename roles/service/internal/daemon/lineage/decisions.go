// This file decides which migrations the data contains, and whether it fits the live version.

package lineage

import (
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
	original := h.original(version)
	for i, m := range slices.Backward(l.applied) {
		if m.original == original {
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
		behind := h.lacks(l, served)
		if ahead := l.asLoaded && len(h.later(l, served.Version)) > 0; !ahead && !behind {
			continue
		}
		m := &model.Mismatch{Data: data, Version: served.Version, Behind: behind, Migration: l.top().version}
		m.TakenBack = m.Behind && (l.chosen || h.hadMigratedBy(served.Version, l.taken))
		m.Undone = m.Behind && slices.Contains(h.Undone, served.Version)
		if !behind && l.top().run == unrecorded {
			m.NewerSince = h.restoredFromItself(data)
		}
		fits := func(r Run) bool {
			return !h.lacks(l, r) && len(h.later(l, r.Version)) == 0 && !h.followsLost(l, r)
		}
		if i := h.lastLive(len(h.Runs), func(r Run) bool { return !r.FailedWatch && fits(r) }); i >= 0 {
			m.Fits = h.Runs[i].Version
		} else if i := h.lastLive(len(h.Runs), fits); i >= 0 {
			m.Fits, m.FailedWatch = h.Runs[i].Version, true
		}
		return m
	}
	return nil
}

// restoredFromItself returns the time of the last restore of some data, or zero if that took another's snapshot.
func (h History) restoredFromItself(data string) (at time.Time) {
	for _, r := range h.Restores {
		if r.Data == data && r.From == data {
			at = r.At
		} else if r.Data == data {
			at = time.Time{}
		}
	}
	return at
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
	base := h.lastLive(h.firstLive(r.Version), h.needsMigration)
	return !h.needsMigration(r) && base >= 0 && h.lacks(l, h.Runs[base])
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

// HasLost reports whether a restore has taken back the migration of a version.
func (h History) HasLost(version string) bool {
	l, original := h.current(), h.original(version)
	return l.restored && !l.unknown && !slices.ContainsFunc(l.applied, func(m migration) bool {
		return m.original == original
	})
}

// HasLostOwn is like HasLost, but false for a version whose migration has never begun.
func (h History) HasLostOwn(version string) bool {
	hasMigrated := func(r Run) bool {
		_, began := r.reached(model.Before)
		return began && r.Version == version
	}
	return slices.ContainsFunc(h.Runs, hasMigrated) && h.HasLost(version)
}

func versionsOf(migrations []migration) (versions []string) {
	for _, m := range migrations {
		versions = append(versions, m.version)
	}
	return versions
}
