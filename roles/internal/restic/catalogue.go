// This file describes a listing as a catalogue of restore points.

package restic

import (
	"cmp"
	"errors"
	"slices"

	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
)

// Catalogue returns the restore points of the listing. Its bases have no spans; package pglog adds those.
func (l Listing) Catalogue(own restorepoint.Expectation) restorepoint.Catalogue {
	c := restorepoint.Catalogue{Own: own}
	if l.Unreadable != "" {
		c.Unreadable = errors.New(l.Unreadable)
	}
	for _, s := range slices.Concat(l.Complete, l.Interim, l.Bases) {
		c.Points = append(c.Points, restorepoint.Point{
			ID: s.ID, Kind: s.kind(), Origin: s.Origin, Version: s.Version, Taken: s.Time, Began: s.Began,
			Bytes:  cmp.Or(s.Base.Bytes, s.Bytes, s.Move),
			IsMove: s.Move > 0, IsDiscarded: s.DiscardedBy != "", IsUnsound: s.Unsound, IsJournal: s.Base.IsJournal,
		})
	}
	return c
}

func (s Snapshot) kind() restorepoint.Kind {
	switch {
	case s.Base != Base{}:
		return restorepoint.WAL
	case s.Interim:
		return restorepoint.Interim
	case s.Dump:
		return restorepoint.Dump
	}
	return restorepoint.Files
}

// SnapshotOf returns the snapshot or the base of a point of the listing's catalogue.
func (l Listing) SnapshotOf(p restorepoint.Point) Snapshot {
	all := slices.Concat(l.Complete, l.Interim, l.Bases)
	return all[slices.IndexFunc(all, func(s Snapshot) bool { return s.ID == p.ID })]
}

// ForkOf describes the backups that have diverged from the lineage of an origin.
func (l Listing) ForkOf(o restorepoint.Origin) restorepoint.Fork {
	return l.Catalogue(restorepoint.Expectation{}).ForkOf(o)
}

// owned returns the snapshots that belong to a lineage or to its ancestors, newest first.
func owned(o restorepoint.Origin, all []Snapshot) []Snapshot {
	return matching(all, func(s Snapshot) bool { return o.Owns(s.Origin) })
}

// matching returns the snapshots that meet a condition, newest first.
func matching(all []Snapshot, condition func(Snapshot) bool) []Snapshot {
	found := slices.DeleteFunc(slices.Clone(all), func(s Snapshot) bool { return !condition(s) })
	slices.SortFunc(found, func(a, b Snapshot) int {
		return cmp.Or(b.Origin.Compare(a.Origin), b.Time.Compare(a.Time))
	})
	return found
}
