// This file tracks histories of snapshots. A recovery of a fleet begins a second history of snapshots while the first
// may continue, as after a rehearsal. Each snapshot records the points that it continues, so no clock is needed to tell a
// fleet's past from another fleet's present.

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

// MaxPoints is the maximum length of each list of points in an Origin.
const MaxPoints = 64

// Point is a position in one of a fleet's histories of snapshots.
type Point struct {
	Generation uint64 `json:"generation"`
	History    uint32 `json:"history,omitempty"`
	Number     uint64 `json:"number"`
}

func (p Point) sameHistory(other Point) bool {
	return p.Generation == other.Generation && p.History == other.History
}

// Points is a list with at most one Point for each snapshot history. A point represents all snapshots of that history up to that position.
type Points []Point

func (ps Points) include(p Point) bool {
	return slices.ContainsFunc(ps, func(last Point) bool { return last.sameHistory(p) && p.Number <= last.Number })
}

// With merges more points into a copy of ps, sorted with the latest generation first. It keeps the
// latest point of each history, and at most MaxPoints in all.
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

	// History identifies the backup history. It distinguishes two recoveries of one fleet that reached the
	// same generation. It is 0 in the first generation, and before feature version 8.
	History uint32 `json:"history,omitempty"`
	// After lists the points at which this backup history, and each of its ancestors, branched off from an earlier history.
	After Points `json:"after,omitempty"`
	// Overrules lists the competing backup histories that an operator has rejected in favour of this one.
	Overrules Points `json:"overrules,omitempty"`
}

func (o Origin) point() Point { return Point{o.Generation, o.History, o.Number} }

// Begins reports whether a backup with origin o would start a new backup history. The argument is the origin of the fleet's latest backup.
func (o Origin) Begins(last Origin) bool {
	goesOn := last.Fleet == o.Fleet && last.Generation == o.Generation && last.History != 0
	return o.Generation > uint64(fsm.FirstGeneration) && !goesOn
}

// Past holds the origins of a new snapshot's ancestors. Any of its fields may be zero.
type Past struct {
	Recorded Origin // the origin of the last snapshot that the fleet's database has recorded
	Taken    Origin // the origin of the last snapshot that the host has begun; a restored database may have forgotten it
	Restored Origin // the origin of the snapshot from which the host has its files
}

// Continue returns o with its backup history and branch points filled in from past. On input, o has
// only a fleet, a generation and a number. A history's branch points are fixed at its first snapshot.
// So restoring a snapshot of another history later gives no right to delete that history's snapshots.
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

// mayDescendFrom reports whether backup s is from a generation before o's earliest known ancestor. It may then be an ancestor too,
// because recoveries before feature version 8 did not record where they branched off. Such a backup is listed, but never deleted.
func (o Origin) mayDescendFrom(s Snapshot) bool {
	known := o.After.With(o.point())
	return s.Origin.Fleet == o.Fleet && s.Origin.Generation < known[len(known)-1].Generation
}

// supersedes reports whether a restore may choose o's backup history over another one without asking
// the operator. s is the last snapshot of the other history.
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

// lastOfEachHistory returns the newest snapshot of each history.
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

// heads returns the newest complete snapshot of each backup history, omitting histories that another one has superseded.
func (l Listing) heads() []Snapshot {
	last := lastOfEachHistory(l.Complete)
	return matching(last, func(s Snapshot) bool {
		return !slices.ContainsFunc(last, func(other Snapshot) bool { return other.Origin.supersedes(s) })
	})
}

// rivals returns the newest snapshot of each backup history of this fleet that has diverged from o's. It omits histories that o supersedes.
func (l Listing) rivals(o Origin) []Snapshot {
	return matching(l.heads(), func(s Snapshot) bool { return s.Origin.Fleet == o.Fleet && !o.Owns(s) && !o.supersedes(s) })
}

// Fork describes diverging backup histories of a fleet that have each continued to take snapshots. It is zero if there are none.
type Fork struct {
	Description string `json:"description,omitempty"`
	// Heads holds the newest point of each competing backup history. Adding them to Origin.Overrules resolves the fork.
	Heads Points `json:"heads,omitempty"`
}

// ForkOf describes the backup histories in the repository that compete with that of origin o. They come from other copies of the fleet.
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
