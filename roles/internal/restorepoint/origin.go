// This file tracks lineages, which are sequences of backups. Restoring a fleet starts a new lineage. The old one may
// continue too, for example if the restore was only a rehearsal. Each snapshot records from which places of earlier
// lineages it descends, so a fleet can tell its own ancestors from another copy's snapshots without comparing clocks.

package restorepoint

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"
)

const (
	// MaxPlaces limits each list in an Origin.
	MaxPlaces = 64
	// firstGeneration is the generation of a fleet that has never been recovered.
	firstGeneration = 1
)

// Place identifies a snapshot by the fleet's generation, its lineage, and its sequence number. It is a stored format.
type Place struct {
	Generation uint64 `json:"generation"`
	History    uint32 `json:"history,omitempty"`
	Number     uint64 `json:"number"`
}

func (p Place) sharesLineage(other Place) bool {
	return p.Generation == other.Generation && p.History == other.History
}

// Places describes a set of snapshots: those of each lineage up to and including its one Place.
type Places []Place

func (ps Places) include(p Place) bool {
	return slices.ContainsFunc(ps, func(last Place) bool { return last.sharesLineage(p) && p.Number <= last.Number })
}

// With returns the union of ps and more, with the highest generation first. It keeps only the latest place of each
// lineage, and at most MaxPlaces.
func (ps Places) With(more ...Place) Places {
	all := slices.Concat(ps, more)
	slices.SortFunc(all, func(a, b Place) int {
		return cmp.Or(cmp.Compare(b.Generation, a.Generation), cmp.Compare(b.History, a.History),
			cmp.Compare(b.Number, a.Number))
	})
	all = slices.CompactFunc(all, Place.sharesLineage)
	return all[:min(len(all), MaxPlaces)]
}

// Origin records which fleet took a snapshot, and the snapshot's sequence number, which orders snapshots without a
// clock. It is a stored format, and zero in snapshots from before feature version 7.
type Origin struct {
	Fleet      string `json:"fleet"`
	Generation uint64 `json:"generation"` // rises with each recovery of the fleet
	Number     uint64 `json:"number"`     // rises within a generation

	// History is the id of the lineage. It tells apart two copies of a fleet that were recovered separately and have
	// the same generation. It is 0 in the first generation, and before feature version 8.
	History uint32 `json:"history,omitempty"`
	// After lists the place at which the lineage branched off from its parent, and the same for each ancestor.
	After Places `json:"after,omitempty"`
	// Branched is the time at which the ancestors' WAL ended when the lineage branched off. It is zero if unknown.
	Branched time.Time `json:"branched,omitzero"`
	// Overrules lists the competing lineages that an operator has rejected in favour of this one.
	Overrules Places `json:"overrules,omitempty"`
}

// Place returns the place of the snapshot that has this origin.
func (o Origin) Place() Place { return Place{o.Generation, o.History, o.Number} }

// Compare orders two origins of one fleet from old to new. A lineage is newer than those from which it descends.
func (o Origin) Compare(other Origin) int {
	return cmp.Or(o.compareLineage(other), cmp.Compare(o.Number, other.Number))
}

func (o Origin) compareLineage(other Origin) int {
	return cmp.Or(cmp.Compare(len(o.After), len(other.After)), cmp.Compare(o.Generation, other.Generation))
}

// SharesLineage reports whether two origins belong to the same lineage of one fleet.
func (o Origin) SharesLineage(other Origin) bool {
	return o.Fleet == other.Fleet && o.Place().sharesLineage(other.Place())
}

// Begins reports whether a backup with origin o would start a new lineage, as the first one after a recovery does.
// `last` is the origin of the fleet's latest backup.
func (o Origin) Begins(last Origin) bool {
	continues := last.Fleet == o.Fleet && last.Generation == o.Generation && last.History != 0
	return o.Generation > firstGeneration && !continues
}

// Past identifies the earlier snapshots from which a new one descends. Any field may be zero.
type Past struct {
	Recorded Origin // the last snapshot that the fleet's database has recorded
	Taken    Origin // the last snapshot that this host began to take, which a restored database may not know
	Restored Origin // the Plan.Descent of the restore that has filled this host's volumes
}

// Continue completes the origin of a new snapshot, which has only a fleet, a generation and a number. It adds the
// lineage, and the places at which that branched off from others. Those are fixed at a lineage's first snapshot, so a
// later restore from another lineage gives no right to delete that lineage's snapshots.
func (o Origin) Continue(past Past) Origin {
	var after Places
	for _, earlier := range []Origin{past.Recorded, past.Taken, past.Restored} {
		if earlier.Fleet == o.Fleet {
			after = after.With(earlier.After...).With(earlier.Place())
		}
	}
	for _, own := range []Origin{past.Recorded, past.Taken} {
		if own.Fleet == o.Fleet {
			o.Overrules = o.Overrules.With(own.Overrules...)
		}
	}
	switch {
	case o.Generation <= firstGeneration:
	case !o.Begins(past.Recorded):
		o.History, o.After, o.Branched = past.Recorded.History, past.Recorded.After, past.Recorded.Branched
	case !o.Begins(past.Taken) && past.Taken.Number < o.Number:
		o.History, o.After, o.Branched = past.Taken.History, past.Taken.After, past.Taken.Branched
	default:
		o.History, o.After, o.Branched = max(1, rand.Uint32()), after, past.Restored.Branched
	}
	return o
}

// Owns reports whether another origin belongs to o's lineage or to one of its ancestors. That is always true for a
// snapshot from before feature version 7, which records no fleet.
func (o Origin) Owns(other Origin) bool {
	return other.Fleet == "" || o.SharesLineage(other) || other.Fleet == o.Fleet && o.After.include(other.Place())
}

// MayDescendFrom reports whether another origin is of a generation before o's earliest known ancestor. A recovery
// before feature version 8 did not record its starting point. Such a backup is listed, but never deleted.
func (o Origin) MayDescendFrom(other Origin) bool {
	known := o.After.With(o.Place())
	return other.Fleet == o.Fleet && other.Generation < known[len(known)-1].Generation
}

// WithWholeAncestors returns an origin that also owns what its ancestors have stored after the branch.
func (o Origin) WithWholeAncestors() Origin {
	o.After = slices.Clone(o.After)
	for i := range o.After {
		o.After[i].Number = ^uint64(0)
	}
	return o
}

// supersedes reports whether a restore may prefer o's lineage, without asking, to the one that ends with another
// origin.
func (o Origin) supersedes(other Origin) bool {
	if other.Fleet == "" {
		return o.Fleet != ""
	}
	return other.Fleet == o.Fleet && (o.After.include(other.Place()) || o.Overrules.include(other.Place()))
}
