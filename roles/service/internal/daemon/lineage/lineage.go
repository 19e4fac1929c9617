// Package lineage works out which migrations an environment's data contains. It replays the application's rollouts and the
// restores of its data, so it needs no record of its own, and also covers the rollouts of older releases.
//
// A migration is the first run of a version's `before` on that data. Another run of the same version, as after a stop or a
// change of settings, is not a new one. Neither is a run of a version with the same image, files and `before`.
// The history belongs to the data, so it also has the runs of the application's versions in other environments.
// Each snapshot has a mark that names its newest migration, because the fleet's database may be older than the data
// after a recovery.
//
// This file replays the history.
package lineage

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Run is a rollout of the application, or one that has migrated its data with the same version in another environment.
type Run struct {
	ID, Version string
	Live        bool // whether it went live
	FailedWatch bool // whether its watch then requested a rollback
	HasBefore   bool
	Phases      []model.PhaseStart
	Backups     []model.MigrationBackup
	Code        string // identifies the image, the other files and `before`; "" if the version has no known image
	// Shared is set only for the run of another environment, and lists the data that both use. Such a run is not Live.
	Shared []string
	OfUndo bool     // whether an undo has requested it
	Uses   []string // the environments that its revision uses
}

func (r Run) isOthers() bool { return len(r.Shared) > 0 }

func (r Run) reached(phase model.Phase) (at time.Time, found bool) {
	if i := slices.IndexFunc(r.Phases, func(p model.PhaseStart) bool { return p.Phase == phase }); i >= 0 {
		return r.Phases[i].At, true
	}
	return at, false
}

// Restore is a restore that went live.
type Restore struct {
	Data, From string // the environment whose data was replaced, and the one that took the snapshot
	At         time.Time
	Snapshot   model.Snapshot // 0.10.0 recorded only the id, and only if the user had named it
	// Unrecorded is true if the restore followed the backup from which the fleet was recovered, and is known only from
	// the id of a database elsewhere.
	Unrecorded bool
}

// History holds what has happened to an application and its data, oldest first.
type History struct {
	Settings model.Settings
	Runs     []Run
	Restores []Restore
	Undone   []string // the versions that an undo has taken back, and that nobody has made live again
	Listings []Listing
	// Presumed lists the used databases, with a backup or not, unless rollout.backup_first says which ones the
	// migrations change.
	Presumed []string
}

// Listing holds the snapshots of one environment's data.
type Listing struct {
	Data       string
	Snapshots  []model.Snapshot // newest first
	Complete   bool             // whether the repository has no older ones
	IsDatabase bool             // whether it is a tcp service other than Redis, or the application's SQLite
	Spans      []wire.LogSpan   // the periods of its log
	WAL        wire.LogReport   // how far the last of them has grown since
}

// original returns the first version that had the same code as the given one, which may be that version itself.
func (h History) original(version string) string {
	own := slices.IndexFunc(h.Runs, func(r Run) bool { return r.Version == version && r.Code != "" })
	if own < 0 {
		return version
	}
	first := slices.IndexFunc(h.Runs, func(r Run) bool { return r.Code == h.Runs[own].Code })
	return h.Runs[first].Version
}

// before returns the history without the restores and the migrations from a time on.
func (h History) before(t time.Time) History {
	h.Restores = slices.DeleteFunc(slices.Clone(h.Restores), func(r Restore) bool { return !r.At.Before(t) })
	h.Runs = slices.DeleteFunc(slices.Clone(h.Runs), func(r Run) bool {
		began, migrates := r.reached(model.Before)
		return migrates && !began.Before(t)
	})
	isLater := func(p model.PhaseStart) bool { return p.At.After(t) }
	for i := range h.Runs { // A moment may lie within a migration.
		h.Runs[i].Phases = slices.DeleteFunc(slices.Clone(h.Runs[i].Phases), isLater)
	}
	return h
}

// DataOf returns the environments whose data an application's migration is taken to change.
func DataOf(s model.Settings) (names []string) {
	for _, b := range s.Rollout.Backups() {
		if b.Task == model.BackupTask {
			names = append(names, b.Environment)
		}
	}
	if len(names) > 0 {
		return names
	}
	for _, used := range s.Uses {
		names = append(names, used)
	}
	if len(names) == 0 {
		return []string{s.Name}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// migration is one entry of a ledger.
type migration struct {
	id, version string
	original    string // the first version with the same code
	finished    bool
	run         int // its index in History.Runs, or unrecorded
}

// unrecorded is the index of a migration that is known only from a snapshot.
const unrecorded = -1

// ledger lists the migrations that one environment's data contains.
type ledger struct {
	applied  []migration // oldest first
	newest   migration   // the migration that began last, whether the data still contains it or not
	restored bool        // whether the data comes from a snapshot
	asLoaded bool        // whether no migration has begun since that restore
	unknown  bool        // whether the snapshot's contents are not known
	taken    time.Time   // when that snapshot was taken, unless it is another environment's
	chosen   bool        // whether the team had chosen that snapshot before the fleet was recovered
}

func (l ledger) top() migration {
	if len(l.applied) == 0 {
		return migration{run: unrecorded}
	}
	return l.applied[len(l.applied)-1]
}

func (l ledger) index(id string) int {
	return slices.IndexFunc(l.applied, func(m migration) bool { return m.id == id })
}

func (l ledger) hasFinished(original string) bool {
	return slices.ContainsFunc(l.applied, func(m migration) bool { return m.original == original && m.finished })
}

// lacks reports whether a restore has left the data without the migration that a run needs.
func (h History) lacks(l ledger, r Run) bool {
	return l.restored && !l.unknown && h.needsMigration(r) && !l.hasFinished(h.original(r.Version))
}

// needsMigration reports whether a run's version has a migration, even if only another environment runs that.
func (h History) needsMigration(r Run) bool {
	migrates := func(other Run) bool { return other.isOthers() && other.Version == r.Version }
	return r.HasBefore || slices.ContainsFunc(h.Runs, migrates)
}

// withTop returns the migrations with the last one marked as finished or not. Slices of migrations are shared, so none is changed in place.
func withTop(applied []migration, finished bool) []migration {
	applied = slices.Clone(applied)
	applied[len(applied)-1].finished = finished
	return applied
}

// moment is the state of the data from some time on.
type moment struct {
	since   time.Time
	applied []migration
}

// replay computes the ledger of one environment's data.
type replay struct {
	History
	ledger
	data       string
	moments    []moment
	after      map[string][]migration // by the id of a run that has migrated
	inSnapshot map[string][]migration // by the id of a snapshot that preceded a migration
}

func (h History) ledgerOf(data string) ledger {
	p := replay{History: h, data: data, after: map[string][]migration{}, inSnapshot: map[string][]migration{}}
	restores := slices.DeleteFunc(slices.Clone(h.Restores), func(r Restore) bool { return r.Data != data })
	for i, r := range h.Runs {
		began, migrates := r.reached(model.Before)
		if !migrates || r.isOthers() && !slices.Contains(r.Shared, data) {
			continue
		}
		for ; len(restores) > 0 && !restores[0].At.After(began); restores = restores[1:] {
			p.restore(restores[0])
		}
		p.migrate(i)
		p.moments = append(p.moments, moment{began, p.applied})
	}
	for _, r := range restores {
		p.restore(r)
	}
	return p.ledger
}

func (p *replay) migrate(i int) {
	r := p.Runs[i]
	for _, b := range r.Backups {
		if b.Environment == p.data && b.Snapshot != "" {
			p.inSnapshot[b.Snapshot] = p.applied
		}
	}
	original := p.original(r.Version)
	switch _, finished := r.reached(model.Canary); {
	case p.hasFinished(original):
	case p.top().original == original:
		// A second attempt belongs to the first, whose snapshot has no part of the migration.
		p.applied, p.newest = withTop(p.applied, finished), p.top()
	default:
		m := migration{id: r.ID, version: r.Version, original: original, finished: finished, run: i}
		p.applied, p.asLoaded = append(slices.Clip(p.applied), m), false
		if !r.OfUndo { // Otherwise a repetition of that undo would take this migration back too.
			p.newest = m
		}
	}
	p.after[r.ID] = p.applied
}

func (p *replay) restore(r Restore) {
	p.applied, p.unknown = p.contentsOf(r)
	p.restored, p.asLoaded, p.taken = true, true, time.Time{}
	p.chosen = r.Unrecorded
	if r.From == r.Data {
		p.taken = r.Snapshot.Time
	}
	p.moments = append(p.moments, moment{r.At, p.applied})
}

func (p *replay) contentsOf(r Restore) (applied []migration, unknown bool) {
	if r.From != r.Data {
		if m, marked := p.readMark(r.Snapshot.Migrations, p.Settings.CopyOf); marked {
			return []migration{m}, false
		}
		return nil, r.Snapshot.Time.IsZero()
	}
	if m, marked := p.newestMark(r.Snapshot.Migrations); marked {
		switch {
		case p.after[m.id] != nil:
			return withTop(p.after[m.id], m.finished), false
		case m.id > p.newest.id: // Ids sort by time, so a restore of the fleet's database has lost this rollout.
			p.newest, p.after[m.id] = m, append(slices.Clip(p.applied), m)
			return p.after[m.id], false
		}
		return []migration{m}, false
	}
	// The snapshot precedes the first migration, or is from 0.10.0, which wrote no marks.
	id := r.Snapshot.ID
	if !model.IsMoment(id) {
		id = fmt.Sprintf("%.8s", id)
	}
	if applied, found := p.inSnapshot[id]; found {
		return applied, false
	}
	for _, m := range p.moments {
		if m.since.Before(r.Snapshot.Time) {
			applied = m.applied
		}
	}
	return applied, r.Snapshot.Time.IsZero()
}

// newestMark returns the application's mark, or that of another one which had already run a later of its versions.
func (p *replay) newestMark(marks string) (newest migration, marked bool) {
	newest, marked = p.readMark(marks, p.Settings.Name)
	if marked && p.after[newest.id] == nil {
		return newest, true
	}
	for mark := range strings.FieldsSeq(marks) {
		environment, _, _ := strings.Cut(mark, ":")
		if m, _ := p.readMark(mark, environment); len(p.after[m.id]) > len(p.after[newest.id]) {
			newest, marked = m, true
		}
	}
	return newest, marked
}

// Mark returns the word that a snapshot of the data records about this application, or "" if it has never migrated that data.
// The word is a stored format: ENVIRONMENT:ROLLOUT:VERSION, followed by ":unfinished" unless the migration has succeeded.
func (h History) Mark(data string) string {
	m := h.ledgerOf(data).top()
	if m.id == "" {
		return ""
	}
	return MarkOf(h.Settings.Name, m.id, m.version, m.finished)
}

// MarkOf returns the mark of the migration that a rollout of an environment runs.
func MarkOf(environment, rollout, version string, finished bool) string {
	mark := environment + ":" + rollout + ":" + version
	if !finished {
		mark += ":unfinished"
	}
	return mark
}

func (h History) readMark(marks, environment string) (migration, bool) {
	for mark := range strings.FieldsSeq(marks) {
		if f := strings.Split(mark, ":"); len(f) >= 3 && f[0] == environment {
			m := migration{id: f[1], version: f[2], original: h.original(f[2]), finished: len(f) == 3, run: unrecorded}
			return m, true
		}
	}
	return migration{}, false
}
