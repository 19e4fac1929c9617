// This file confirms a backup's snapshot, and then deletes old snapshots unless there is any sign of a problem.
//
// The options --keep-* of restic are not used.
// They order snapshots by the clock, so they delete the newest one after the clock was set back, and they cannot leave out the snapshots of another fleet.

package restic

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/transport/units"
)

// Keep is a retention policy. It says how many recent, hourly, daily, weekly, monthly and yearly snapshots
// to keep. For each period, in UTC, the last snapshot is kept. The zero value keeps all snapshots.
type Keep struct{ Last, Hourly, Daily, Weekly, Monthly, Yearly int }

// defaultLast applies if Keep.Last is 0. A period keeps only its last snapshot, so a backup after a mistake would
// otherwise replace the good one.
const defaultLast = 10

// Retention says which snapshots a backup may delete.
type Retention struct {
	Keep Keep
	// Extras takes the place of Keep for the extra snapshots, unless it is zero.
	Extras Keep
	// Baseline is the reference size for detecting a backup that has shrunk suspiciously. It is the size
	// of the last snapshot that looked normal. If it is nil, the previous snapshot's size is used.
	Baseline *int64
	Pinned   []string // Pinned lists snapshots that stay whatever Keep says.
	Wait     bool     // Wait suspends the deletion of old snapshots. It is set while there is an unresolved warning about the backups.
}

// discardedStays is how long a snapshot of discarded data is kept, whatever the policy says.
const discardedStays = 7 * 24 * time.Hour

// Outcome is the state of a fleet's snapshots after a backup.
type Outcome struct {
	Snapshots []Snapshot // newest first; empty if the new snapshot was not found in the repository
	Shrunk    string     // a warning that the new snapshot is suspiciously small, in which case nothing was deleted
	Fork      restorepoint.Fork
}

// Conclude checks that the restic repository really contains the backup that was just taken, and then
// applies the retention policy. The Outcome is valid even if there is an error.
func Conclude(ctx context.Context, r Repository, taken Snapshot, policy Retention) (Outcome, error) {
	listing, err := confirm(ctx, r, taken)
	if err != nil {
		return Outcome{}, err
	}
	origin := taken.Origin
	earlier := matching(listing.Complete, func(s Snapshot) bool {
		return !s.Is(taken.ID) && (origin.Owns(s.Origin) || origin.MayDescendFrom(s.Origin))
	})
	outcome := Outcome{Snapshots: append([]Snapshot{taken}, earlier...), Fork: listing.ForkOf(origin)}
	outcome.Shrunk = compareSize(ctx, r, taken, earlier, policy.Baseline)
	if listing.Unreadable != "" {
		err = fmt.Errorf("a snapshot cannot be read (%s)", listing.Unreadable)
	}
	if deletes := policy.Keep != (Keep{}) && !taken.Extra && !policy.Wait; deletes && err == nil && outcome.Shrunk == "" {
		protected := func(s Snapshot) bool {
			justDiscarded := s.DiscardedBy != "" && taken.Time.Sub(s.Time) < discardedStays
			return justDiscarded || slices.ContainsFunc(policy.Pinned, s.Is) || outcome.mayBeNeededElsewhere(s)
		}
		kept, expired := policy.split(outcome.Snapshots, protected)
		expired = slices.Concat(expired, owned(taken.Origin, listing.Partial), listing.expiredInterims(taken))
		if err = r.Forget(ctx, expired); err == nil {
			outcome.Snapshots = kept
		}
	}
	if err != nil {
		return outcome, fmt.Errorf("the snapshot %s is complete, but old ones could not be deleted: %w", taken.ShortID(), err)
	}
	return outcome, nil
}

// compareSize returns a warning if the backup just taken is less than half the size of the baseline,
// which defaults to the previous backup. Otherwise it returns "".
func compareSize(ctx context.Context, r Repository, taken Snapshot, earlier []Snapshot, baseline *int64) string {
	var err error
	var before int64
	isComparable := func(s Snapshot) bool { return s.Dump == taken.Dump && s.DiscardedBy == "" }
	if baseline != nil {
		before = *baseline
	} else if i := slices.IndexFunc(earlier, isComparable); i >= 0 {
		if before = earlier[i].Bytes; before == 0 {
			before, err = r.Size(ctx, earlier[i].ID)
		}
	}
	if err != nil { // The error's details are omitted here, because restic has already written them to the log.
		return fmt.Sprintf("the size of the snapshot %s could not be compared with the one before it", taken.ShortID())
	}
	return taken.ShrunkFrom(before)
}

// smallSnapshot is the size below which a snapshot may shrink without a warning. A few finished jobs or deleted files halve such a snapshot.
const smallSnapshot = 1 << 20

// HasShrunk reports whether a snapshot's size has fallen so far that data may have been lost.
func HasShrunk(before, now int64) bool { return before >= smallSnapshot && 2*now < before }

// ShrunkFrom returns a warning if the snapshot has less than half the given earlier size, unless that was small too.
func (s Snapshot) ShrunkFrom(before int64) string {
	if !HasShrunk(before, s.Bytes) {
		return ""
	}
	return fmt.Sprintf("the snapshot %s has %s, which is less than half of the %s before it",
		s.ShortID(), units.Bytes(s.Bytes), units.Bytes(before))
}

// branchPointStays is how long a restored fleet must not delete the backup snapshot that it was restored from. If the
// restore was only a drill, the original fleet is still running, and needs that snapshot until its own next backup.
const branchPointStays = 35 * 24 * time.Hour

// mayBeNeededElsewhere reports whether another copy of the fleet may still need a snapshot.
func (o Outcome) mayBeNeededElsewhere(s Snapshot) bool {
	taken := o.Snapshots[0]
	switch {
	case !taken.Origin.Owns(s.Origin):
		return true
	case s.Origin.Fleet == "" || s.Origin.SharesLineage(taken.Origin):
		return false
	}
	isBranchPoint := slices.Contains(taken.Origin.After, s.Origin.Place())
	return len(o.Fork.Heads) > 0 || isBranchPoint && taken.Time.Sub(s.Time) < branchPointStays
}

// rule is one retention rule, such as "daily". It keeps the last snapshot of each period, for a given number of periods.
type rule struct {
	left   int
	period func(Snapshot) string
	last   string
}

func (k Keep) rules() []*rule {
	byTime := func(layout string) func(Snapshot) string {
		return func(s Snapshot) string { return s.Time.Format(layout) }
	}
	return []*rule{
		{left: cmp.Or(k.Last, defaultLast), period: func(s Snapshot) string { return s.ID }},
		{left: k.Hourly, period: byTime("2006-01-02 15")},
		{left: k.Daily, period: byTime(time.DateOnly)},
		{left: k.Weekly, period: func(s Snapshot) string { return fmt.Sprint(s.Time.ISOWeek()) }},
		{left: k.Monthly, period: byTime("2006-01")},
		{left: k.Yearly, period: byTime("2006")},
	}
}

// split divides backups, sorted newest first, into those to keep and those to delete. It always keeps the newest, and any for which
// "protected" returns true. Like restic 0.16 and later, it also keeps the oldest if a retention rule has found fewer backups than it may keep.
func (p Retention) split(snapshots []Snapshot, protected func(Snapshot) bool) (kept, expired []Snapshot) {
	ordinary, extra := p.Keep.rules(), cmp.Or(p.Extras, p.Keep).rules()
	for i, s := range snapshots {
		rules, stays := ordinary, i == 0 || protected(s)
		if s.Extra {
			rules = extra
		}
		for _, r := range rules {
			if period := r.period(s); r.left > 0 && (period != r.last || i == len(snapshots)-1) {
				r.left, r.last, stays = r.left-1, period, true
			}
		}
		if stays {
			kept = append(kept, s)
		} else {
			expired = append(expired, s)
		}
	}
	return kept, expired
}
