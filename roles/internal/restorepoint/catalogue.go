// Package restorepoint decides which data a restore takes. A command restores the newest data that belongs to its
// fleet, unless the user names other data.
//
// A [Catalogue] lists what a repository has, a [Target] says what is wanted, and [Choose] makes a [Plan] of the two.
// The package is pure: others read the catalogue and execute the plan. If a source turns out to be damaged, they note
// that in the catalogue and choose again.
//
// This file defines the catalogue.
package restorepoint

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Kind says how a point is restored.
type Kind string

// These are the kinds of points.
const (
	Files   Kind = "files"   // a snapshot of files
	Dump    Kind = "dump"    // a snapshot that must be loaded
	Interim Kind = "interim" // a snapshot of files between two backups
	WAL     Kind = "wal"     // a base backup with the WAL that follows it
)

// Point is a snapshot, or a base backup with the span of moments that it can restore.
type Point struct {
	ID      string // the id of the snapshot, or of the base backup's
	Kind    Kind
	Origin  Origin
	Version string
	Bytes   int64 // 0 if unknown

	// Taken is when the snapshot was stored. Began is when its dump began, if that is recorded.
	Taken, Began time.Time

	IsMove      bool // a move has taken it, so the fleet has not recorded it as a backup
	IsDiscarded bool // it has data that a restore has replaced
	IsUnsound   bool // it has an SQLite database that may be damaged
	IsJournal   bool // its kind is WAL, and it has the changes of files
	// Doubt says why the point is restored only if it is named, or is nil.
	Doubt error

	Span Span // only for the kind WAL
}

// Position is an offset in a server's WAL.
type Position uint64

// Span is the WAL that follows a base backup without a gap.
type Span struct {
	Stream string // the WAL stream in which it ends
	// Start is where the replay begins. It can stop at any position from First to Last.
	Start, First, Last Position
	// Readings are in the order of the WAL. There are none if the base backup lacks its label or its WAL.
	Readings []Reading
	// Gap says why the WAL that follows Last cannot be used. It is nil if the stream ends there.
	Gap error
	// StoredUntil is the last reading of the stream, which may follow that gap.
	StoredUntil time.Time
}

// Reading is a time that the server's clock has shown while its WAL ended somewhere between two positions. All commits
// that were acknowledged by then precede To.
type Reading struct {
	Time     time.Time
	From, To Position
}

// idleWAL is by how much the last reading of an idle server may precede the end of its stream.
const idleWAL = 2 * time.Minute

// isUndated reports whether the point is a dump that does not record when it began.
func (p Point) isUndated() bool { return p.Kind == Dump && p.Began.IsZero() }

// Time returns the time up to which the point has all writes. For a dump, that is when it began.
func (p Point) Time() time.Time {
	if n := len(p.Span.Readings); n > 0 {
		return p.Span.Readings[n-1].Time
	}
	return cmp.Or(p.Began, p.Taken)
}

// ShortID returns the id as restic prints it.
func (p Point) ShortID() string { return p.ID[:min(len(p.ID), 8)] }

// Is reports whether a short or a full id names the point's snapshot.
func (p Point) Is(id string) bool {
	return id != "" && (strings.HasPrefix(p.ID, id) || strings.HasPrefix(id, p.ID))
}

func (p Point) isComplete() bool { return p.Kind == Files || p.Kind == Dump }

// isReplayable reports whether the point is a span that nothing is known against.
func (p Point) isReplayable() bool { return p.Doubt == nil && len(p.Span.Readings) > 0 }

// Switch records that a restore has replaced the data. The earlier points have the discarded data.
type Switch struct {
	Origin Origin    `json:"origin"`
	Time   time.Time `json:"time"`
	Source string    `json:"source"` // the id of the snapshot or the moment that was restored
	// Replaced is the WAL stream of the discarded data, if the host has had one.
	Replaced string `json:"replaced,omitempty"`
	// ReplacedEnd is where that stream has ended, or zero if the host does not know.
	ReplacedEnd Position `json:"replaced_end,omitempty"`
}

// wasReverted reports whether a point shows that the replaced server has run again.
func (s Switch) wasReverted(p Point) bool {
	if p.Kind != WAL || p.Span.Stream != s.Replaced {
		return false
	}
	if s.ReplacedEnd != 0 { // The clock may have been stepped.
		return p.Span.Last > s.ReplacedEnd
	}
	return p.Span.StoredUntil.After(s.Time)
}

// Expectation is the fleet's own record of its backups.
type Expectation struct {
	Origin   Origin    // the fleet and its generation; zero for the restore of a whole fleet
	Last     string    // the last snapshot that the fleet has recorded, if any
	LastTime time.Time // when that was stored
	Recorded Origin    // the origin of Last; zero if that was stored before feature version 8
	Restored bool      // the fleet's database was restored since, so newer snapshots may exist
}

// Catalogue lists the restore points of one environment or fleet, including those of other copies of the fleet.
type Catalogue struct {
	Points   []Point
	Switches []Switch
	Own      Expectation
	// Unreadable is the error for a snapshot that could not be listed, or nil. That may be the newest.
	Unreadable error
}

// Find returns the snapshot with an id. It does not find a base backup.
func (c Catalogue) Find(id string) (Point, bool) {
	i := slices.IndexFunc(c.Points, func(p Point) bool { return p.Kind != WAL && p.Is(id) })
	if i < 0 {
		return Point{}, false
	}
	return c.Points[i], true
}

// Doubting returns a catalogue in which a snapshot or a base backup is in doubt.
func (c Catalogue) Doubting(id string, doubt error) Catalogue {
	c.Points = slices.Clone(c.Points)
	for i, p := range c.Points {
		if p.Is(id) {
			c.Points[i].Doubt = doubt
		}
	}
	return c
}

// Cutting returns a catalogue in which the WAL of a stream is unusable from one position up to another.
func (c Catalogue) Cutting(stream string, from, to Position, damage error) Catalogue {
	c.Points = slices.Clone(c.Points)
	for i := range c.Points {
		p, s := &c.Points[i], &c.Points[i].Span
		if s.Stream != stream || s.Last <= from || s.Start >= to {
			continue
		}
		s.Readings = slices.DeleteFunc(slices.Clone(s.Readings), func(r Reading) bool { return r.To > from })
		s.Last, s.Gap = from, damage
		if len(s.Readings) == 0 {
			p.Doubt = damage
		}
	}
	return c
}

// newestFirst orders the points of one fleet by their origins, and by the clock only if those are equal.
func newestFirst(a, b Point) int { return cmp.Or(b.Origin.Compare(a.Origin), b.Taken.Compare(a.Taken)) }

// matching returns the points that meet a condition, newest first.
func matching(all []Point, condition func(Point) bool) []Point {
	found := slices.DeleteFunc(slices.Clone(all), func(p Point) bool { return !condition(p) })
	slices.SortStableFunc(found, newestFirst)
	return found
}

func stamp(t time.Time) string { return t.UTC().Format(time.DateTime + " UTC") }

func describe(id string, at time.Time, o Origin) string {
	return fmt.Sprintf("%s (%s, generation %d)", id, stamp(at), o.Generation)
}
