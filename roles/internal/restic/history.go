// This file tracks backup histories, which are sequences of snapshots. Restoring a fleet starts a new history. The old one
// may continue too, for example if the restore was only a rehearsal. Each snapshot records which points of earlier histories
// it descends from. A fleet can therefore tell its own ancestors from another copy's snapshots without comparing clocks.

package restic

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
)

// MaxPoints limits how many Points (positions in backup histories) each list in an Origin may hold.
const MaxPoints = 64

// Point identifies a backup snapshot by its position: the fleet's generation, the backup history that it belongs to, and its sequence number.
type Point struct {
	Generation uint64 `json:"generation"`
	History    uint32 `json:"history,omitempty"`
	Number     uint64 `json:"number"`
}

func (p Point) sameHistory(other Point) bool {
	return p.Generation == other.Generation && p.History == other.History
}

// Points describes a set of snapshots, with at most one Point per backup history. The set contains
// each history's snapshots up to and including its Point.
type Points []Point

func (ps Points) include(p Point) bool {
	return slices.ContainsFunc(ps, func(last Point) bool { return last.sameHistory(p) && p.Number <= last.Number })
}

// With returns the union of ps and "more", sorted with the highest generation first. For each backup
// history it keeps only the latest position. The result has at most MaxPoints entries.
func (ps Points) With(more ...Point) Points {
	all := slices.Concat(ps, more)
	slices.SortFunc(all, func(a, b Point) int {
		return cmp.Or(cmp.Compare(b.Generation, a.Generation), cmp.Compare(b.History, a.History), cmp.Compare(b.Number, a.Number))
	})
	all = slices.CompactFunc(all, Point.sameHistory)
	return all[:min(len(all), MaxPoints)]
}

// Origin records which fleet took a snapshot, and the snapshot's sequence number, which orders
// snapshots without a clock. It is zero before feature version 7.
type Origin struct {
	Fleet      string `json:"fleet"`
	Generation uint64 `json:"generation"` // rises with each recovery of the fleet
	Number     uint64 `json:"number"`     // rises within a generation

	// History is the id of the backup history. It tells apart two copies of a fleet that were recovered
	// separately and have the same generation. It is 0 in the first generation, and before feature version 8.
	History uint32 `json:"history,omitempty"`
	// After records the ancestry of this backup history. It lists the point where the history branched off
	// from its parent, and the same for each ancestor.
	After Points `json:"after,omitempty"`
	// Overrules lists the competing backup histories that an operator has rejected in favour of this one.
	Overrules Points `json:"overrules,omitempty"`
}

func (o Origin) point() Point { return Point{o.Generation, o.History, o.Number} }

// Begins reports whether a backup with origin o would start a new backup history, as the first one
// after a disaster recovery does. The argument `last` is the origin of the fleet's latest backup.
func (o Origin) Begins(last Origin) bool {
	goesOn := last.Fleet == o.Fleet && last.Generation == o.Generation && last.History != 0
	return o.Generation > uint64(fsm.FirstGeneration) && !goesOn
}

// Past identifies the earlier snapshots that a new snapshot descends from, by their positions in the backup history. Any field may be zero.
type Past struct {
	Recorded Origin // the origin of the last snapshot that the fleet's database has recorded
	Taken    Origin // Taken is the origin of the last snapshot that this host started to take. A restored database may have no record of it.
	Restored Origin // the origin of the snapshot from which the host restored its files
}

// Continue completes the origin of a new backup snapshot. On input, o has only a fleet, a generation and a number. Continue uses
// past to add the backup history that o belongs to, and the points at which it branched from other histories. Those points are fixed
// at a history's first snapshot. Restoring from another history later therefore gives no right to delete that history's snapshots.
func (o Origin) Continue(past Past) Origin {
	var after Points
	for _, earlier := range []Origin{past.Recorded, past.Taken, past.Restored} {
		if earlier.Fleet == o.Fleet {
			after = after.With(earlier.After...).With(earlier.point())
		}
	}
	for _, own := range []Origin{past.Recorded, past.Taken} {
		if own.Fleet == o.Fleet {
			o.Overrules = o.Overrules.With(own.Overrules...)
		}
	}
	switch {
	case o.Generation <= uint64(fsm.FirstGeneration):
	case !o.Begins(past.Recorded):
		o.History, o.After = past.Recorded.History, past.Recorded.After
	case !o.Begins(past.Taken) && past.Taken.Number < o.Number:
		o.History, o.After = past.Taken.History, past.Taken.After
	default:
		o.History, o.After = max(1, rand.Uint32()), after
	}
	return o
}

// Owns reports whether s belongs to o's backup history or to one of that history's ancestors.
// Snapshots from before feature version 7 record no fleet, so Owns is always true for them.
func (o Origin) Owns(s Snapshot) bool {
	p := s.Origin.point()
	return s.Origin.Fleet == "" || s.Origin.Fleet == o.Fleet && (p.sameHistory(o.point()) || o.After.include(p))
}

// mayDescendFrom reports whether o might descend from backup s, because s is from a generation before o's earliest known ancestor. The ancestry
// can be incomplete: before feature version 8, a recovery did not record its starting point. Such a backup is listed, but never deleted.
func (o Origin) mayDescendFrom(s Snapshot) bool {
	known := o.After.With(o.point())
	return s.Origin.Fleet == o.Fleet && s.Origin.Generation < known[len(known)-1].Generation
}

// supersedes reports whether o's backup history takes precedence over the history that ends in
// snapshot s. If so, a restore can choose o's without asking the operator.
func (o Origin) supersedes(s Snapshot) bool {
	if s.Origin.Fleet == "" {
		return o.Fleet != ""
	}
	return s.Origin.Fleet == o.Fleet && (o.After.include(s.Origin.point()) || o.Overrules.include(s.Origin.point()))
}

// own returns the snapshots that belong to o's backup history, newest first.
func (o Origin) own(all []Snapshot) []Snapshot { return matching(all, o.Owns) }

// matching returns the snapshots that meet a condition, newest first.
func matching(all []Snapshot, condition func(Snapshot) bool) []Snapshot {
	found := slices.DeleteFunc(slices.Clone(all), func(s Snapshot) bool { return !condition(s) })
	slices.SortFunc(found, newestFirst)
	return found
}

// lastOfEachHistory groups backup snapshots by the backup history that they belong to, and returns the newest of each group.
func lastOfEachHistory(all []Snapshot) (last []Snapshot) {
	for _, s := range slices.SortedFunc(slices.Values(all), newestFirst) {
		seen := func(newer Snapshot) bool {
			return newer.Origin.Fleet == s.Origin.Fleet && newer.Origin.point().sameHistory(s.Origin.point())
		}
		if !slices.ContainsFunc(last, seen) {
			last = append(last, s)
		}
	}
	return last
}

// heads returns the newest complete snapshot of each backup history, which is a sequence of backups
// that build on each other. It omits a history that was superseded by another.
func (l Listing) heads() []Snapshot {
	last := lastOfEachHistory(l.Complete)
	return matching(last, func(s Snapshot) bool {
		return !slices.ContainsFunc(last, func(other Snapshot) bool { return other.Origin.supersedes(s) })
	})
}

// rivals finds this fleet's backup histories that have diverged from the history of o, and returns the
// newest snapshot of each. It omits histories that o supersedes.
func (l Listing) rivals(o Origin) []Snapshot {
	return matching(l.heads(), func(s Snapshot) bool { return s.Origin.Fleet == o.Fleet && !o.Owns(s) && !o.supersedes(s) })
}

// Fork describes a split in a fleet's backup history, after which each side has continued to take
// backups. The zero value means that there is no split.
type Fork struct {
	Description string `json:"description,omitempty"`
	// Heads holds the position of the newest snapshot in each competing backup history. To resolve the
	// fork, add them to Origin.Overrules, which marks those histories as rejected.
	Heads Points `json:"heads,omitempty"`
}

// ForkOf describes the backups in the repository whose history has diverged from the history that o
// belongs to. Such backups come from another copy of the fleet, such as a test restore.
func (l Listing) ForkOf(o Origin) (f Fork) {
	rivals := l.rivals(o)
	for _, s := range rivals {
		f.Heads = f.Heads.With(s.Origin.point())
	}
	if len(rivals) > 0 {
		f.Description = "the repository also has snapshots from another copy of this fleet, such as a rehearsal or a lost server, up to " + describeAll(rivals)
	}
	return f
}

func describeAll(snapshots []Snapshot) string {
	var texts []string
	for _, s := range snapshots {
		texts = append(texts, fmt.Sprintf("%s (%s UTC, generation %d)", s.ShortID(), s.Time.Format(time.DateTime), s.Origin.Generation))
	}
	return strings.Join(texts, " and ")
}
