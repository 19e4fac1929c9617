// This file defines interim snapshots, which hold the changes between two backups. They are listed apart, so they
// count neither towards a retention policy nor as the last backup.

package restic

import (
	"context"
	"fmt"
	"slices"
	"time"
)

const (
	// Every interim snapshot stays for allStay, and the last one of each hour for hourlyStay.
	allStay, hourlyStay = time.Hour, 24 * time.Hour
	// thinAtOnce is how many are deleted together at least, because a deletion locks the whole repository.
	thinAtOnce = 10
)

// expiredInterims returns the interim snapshots that may be deleted now that a later snapshot has been taken.
func (l Listing) expiredInterims(taken Snapshot) (expired []Snapshot) {
	var hour time.Time
	for _, s := range owned(taken.Origin, l.Interim) {
		age, isLastOfHour := taken.Time.Sub(s.Time).Abs(), !s.Unsound && !s.Time.Truncate(time.Hour).Equal(hour)
		if isLastOfHour {
			hour = s.Time.Truncate(time.Hour)
		}
		mayBeNeededElsewhere := !s.Origin.SharesLineage(taken.Origin) && age < branchPointStays
		if age > allStay && (!isLastOfHour || age > hourlyStay) && !mayBeNeededElsewhere {
			expired = append(expired, s)
		}
	}
	return expired
}

// Interims says what becomes of the interim snapshots of a lineage.
type Interims struct {
	Expired []Snapshot // those to delete now
	Kept    []Snapshot // the sound ones that have not expired, newest first
}

// ConfirmInterim checks that the repository has an interim snapshot.
func ConfirmInterim(ctx context.Context, r Repository, taken Snapshot) (all Interims, _ error) {
	listing, err := confirm(ctx, r, taken)
	if err != nil {
		return all, err
	}
	expired := slices.DeleteFunc(listing.expiredInterims(taken), func(s Snapshot) bool { return s.Is(taken.ID) })
	all.Kept = slices.DeleteFunc(owned(taken.Origin, listing.Interim), func(s Snapshot) bool {
		return s.Unsound || slices.ContainsFunc(expired, func(other Snapshot) bool { return other.ID == s.ID })
	})
	if len(expired) >= thinAtOnce {
		all.Expired = expired
	}
	return all, nil
}

// confirm returns a listing that has the snapshot which was just taken.
func confirm(ctx context.Context, r Repository, taken Snapshot) (Listing, error) {
	listing, err := r.List(ctx)
	if err != nil {
		return listing, fmt.Errorf("cannot confirm that the snapshot %s is in the backup repository: %w",
			taken.ShortID(), err)
	}
	if _, found := listing.Find(taken.ID); !found {
		return listing, fmt.Errorf("restic has reported the snapshot %s, but the repository does not have it",
			taken.ShortID())
	}
	return listing, nil
}
