// This file keeps the bases of a log among the snapshots of a restic repository.

package pglog

import (
	"context"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
)

// Tag returns what marks a snapshot as the base with these files.
func (f Files) Tag(h History) restic.Base {
	return restic.Base{History: h.ID, Start: uint64(f.Start), Bytes: f.Bytes, IsJournal: h.IsJournal}
}

func baseOf(s restic.Snapshot) Base {
	return Base{ID: s.ID, History: s.Base.History, Start: Position(s.Base.Start)}
}

// basesOf describes the snapshots of bases.
func basesOf(snapshots []restic.Snapshot) (bases []Base) {
	for _, s := range snapshots {
		bases = append(bases, baseOf(s))
	}
	return bases
}

// Expire deletes the old bases of an origin with their log, also from the listing. It does nothing if the listing is
// incomplete.
func Expire(ctx context.Context, r restic.Repository, store Store, listing *restic.Listing, own restorepoint.Origin) error {
	if listing.Unreadable != "" {
		return nil
	}
	isForked := len(listing.ForkOf(own).Heads) > 0
	expiry := Expiry{Store: store, Bases: map[Base]Owner{}}
	var taken []time.Time
	for _, s := range listing.Bases {
		taken = append(taken, s.Time)
		owner := Stranger
		if s.Origin.SharesLineage(own) {
			owner = Self
		} else if own.Owns(s.Origin) && !isForked {
			owner = Ancestor
		}
		expiry.Bases[baseOf(s)] = owner
	}
	expiry.Cutoff = cutoffAt(time.Now(), taken)
	expiry.Forget = func(bases []Base) error {
		var expired, kept []restic.Snapshot
		for _, s := range listing.Bases {
			if slices.Contains(bases, baseOf(s)) {
				expired = append(expired, s)
			} else {
				kept = append(kept, s)
			}
		}
		err := r.Forget(ctx, expired)
		if err == nil {
			listing.Bases = kept
		}
		return err
	}
	return expiry.Run(ctx)
}
