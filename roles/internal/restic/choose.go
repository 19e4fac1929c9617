// This file chooses the snapshot for a restore when the user has not named one.

package restic

import (
	"errors"
	"fmt"
	"slices"
)

// Expectation is what a fleet knows about its own snapshots.
type Expectation struct {
	Origin   Origin // Origin is zero for the restore of a whole fleet.
	Last     string // Last is the last snapshot that the fleet has recorded, if any.
	Recorded Origin // Recorded is the origin of Last. It is zero before feature version 8.
	Restored bool   // the fleet's database was restored since, so Last may be outdated
}

// ErrNoSnapshot says that there is nothing to restore.
var ErrNoSnapshot = errors.New("the backup repository has no complete snapshot")

// ErrForked means that the repository has several rival histories of snapshots, and an operator must choose one.
var ErrForked = errors.New("the backup snapshots have diverged into more than one history, " +
	"which happens after a trial restore or when a lost server has run again")

// Choose returns the newest snapshot of the fleet's history. It fails if the choice is ambiguous, and the operator must then name a snapshot.
func (l Listing) Choose(e Expectation) (Snapshot, error) {
	last, found := l.Find(e.Last)
	switch {
	case l.Unreadable != "":
		return Snapshot{}, fmt.Errorf("a snapshot cannot be read, and it may be the newest (%s)", l.Unreadable)
	case len(l.Complete) == 0:
		return Snapshot{}, ErrNoSnapshot
	case e.Last != "" && !e.Restored && !found:
		return Snapshot{}, fmt.Errorf("the latest backup, %s, is missing from the repository", e.Last)
	}
	history := e.Recorded
	switch {
	case history.Fleet != "":
	case last.Origin.Fleet != "":
		history = last.Origin
	case !e.Restored:
		history = e.Origin
	}
	own := history.own(l.Complete)
	switch {
	case found && last.Origin.Fleet == "" && !e.Restored: // The keeper that took the last snapshot recorded no sequence number, so compare times.
		newest := slices.MaxFunc(own, func(a, b Snapshot) int { return a.Time.Compare(b.Time) })
		return confirmed(newest, last)
	case len(own) == 0 || own[0].Origin.Fleet == "":
		return l.chooseWithoutHistory(e.Origin, history)
	}
	newest, rivals := own[0], l.rivals(history)
	if !e.Restored {
		// The database was not restored, so its record of the backup history is reliable, and other histories can be ignored. There is one
		// exception. If data was moved to another host during an upgrade, the fleet's own newest snapshot can lie outside the recorded history.
		rivals = matching(rivals, func(s Snapshot) bool {
			upgrading := s.Origin.History == 0 || history.History == 0
			return upgrading && s.Origin.Generation == e.Origin.Generation && s.Origin.Number > newest.Origin.Number
		})
	}
	switch {
	case len(rivals) > 0:
		return Snapshot{}, fmt.Errorf("%w: the backup history recorded in this fleet's database ends with %s, but the repository's other snapshots end with %s",
			ErrForked, describeAll(own[:1]), describeAll(rivals))
	case e.Restored || !found:
		return newest, nil
	}
	return confirmed(newest, last)
}

// confirmed returns the newest snapshot, or an error if that snapshot is newer than the last one that the fleet
// recorded. An unrecorded snapshot is unsafe, because its host may have died before tagging it as incomplete.
func confirmed(newest, last Snapshot) (Snapshot, error) {
	if newest.ID != last.ID && newest.Move == 0 && newest.Origin.Fleet != "" {
		return Snapshot{}, fmt.Errorf("the newest snapshot, %s, is from a backup that did not finish, so files may be missing; "+
			"the last backup that finished is %s",
			newest.ShortID(), last.ShortID())
	}
	return newest, nil
}

// chooseWithoutHistory chooses the backup to restore when none belongs to the fleet's own backup
// history. The second argument is that history, or zero if the fleet does not know it.
func (l Listing) chooseWithoutHistory(now, history Origin) (Snapshot, error) {
	candidates := l.heads()
	ofThisFleet := matching(l.Complete, func(s Snapshot) bool { return now.Fleet != "" && s.Origin.Fleet == now.Fleet })
	byCopy := false
	// Some of these snapshots may come from recovered copies of this fleet, and the fleet cannot tell whether it descends from those copies.
	if len(ofThisFleet) > 0 {
		candidates = lastOfEachHistory(ofThisFleet)
		byCopy = history.Fleet != "" || candidates[0].Origin.Generation >= now.Generation || len(candidates[0].Origin.After) > 0
	}
	if len(candidates) != 1 || byCopy {
		return Snapshot{}, fmt.Errorf("%w: the newest snapshot of each backup history is %s", ErrForked, describeAll(candidates))
	}
	return candidates[0], nil
}
