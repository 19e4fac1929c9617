// This file chooses the snapshot for a restore when the user has not named one.

package restic

import (
	"errors"
	"fmt"
	"slices"
)

// Expectation holds the fleet's own record of its backups. It is used to choose among the snapshots found in the backup repository.
type Expectation struct {
	Origin   Origin // Origin is zero for the restore of a whole fleet.
	Last     string // Last is the last snapshot that the fleet has recorded, if any.
	Recorded Origin // Recorded is the position of the snapshot Last in the backup history. It is zero before feature version 8.
	Restored bool   // Restored is true if the fleet's database was restored after Last was recorded, so that newer snapshots may exist.
}

// ErrNoSnapshot says that there is nothing to restore.
var ErrNoSnapshot = errors.New("the backup repository has no complete snapshot")

// ErrForked means that the backups in a restic repository have diverged into several histories, as
// after a trial restore. An operator must choose one.
var ErrForked = errors.New("the backup snapshots have diverged into more than one history, " +
	"which happens after a trial restore or when a lost server has run again")

// Choose picks the backup to restore: the newest snapshot in this fleet's backup history. It fails if
// the choice is ambiguous, and the operator must then name a snapshot.
func (l Listing) Choose(e Expectation) (Snapshot, error) {
	isSound := func(s Snapshot) bool { return !s.Unsound }
	s, err := l.newest(e)
	if err != nil || isSound(s) {
		return s, err
	}
	l.Complete = matching(l.Complete, isSound)
	lastSound := "no earlier one is known to be sound"
	if sound, err := l.newest(e); err == nil {
		lastSound = "the last sound one is " + describeAll([]Snapshot{sound})
	}
	return Snapshot{}, fmt.Errorf("the newest snapshot, %s, has an SQLite database that may be damaged; %s",
		s.ShortID(), lastSound)
}

func (l Listing) newest(e Expectation) (Snapshot, error) {
	l.Complete = matching(l.Complete, func(s Snapshot) bool { return s.DiscardedBy == "" })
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
	case found && last.Origin.Fleet == "" && !e.Restored:
		// The last known backup snapshot has no sequence number, so choose the newest snapshot by its timestamp.
		newest := slices.MaxFunc(own, func(a, b Snapshot) int { return a.Time.Compare(b.Time) })
		return confirmed(newest, last)
	case len(own) == 0 || own[0].Origin.Fleet == "":
		return l.chooseWithoutHistory(e.Origin, history)
	}
	newest, rivals := own[0], l.rivals(history)
	if !e.Restored {
		// The database was not restored, so it reliably identifies this fleet's backup history, and snapshots in other histories can be ignored. The
		// exception is data that moved to another host during a Forgeyard upgrade. The fleet's newest snapshot may then be in a different history.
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

// confirmed returns the `newest` backup snapshot if it is safe to restore. It fails if the fleet never recorded that backup as finished; `last` is
// the latest recorded one. An unrecorded snapshot may lack files, because its host may have died before it could tag the snapshot as incomplete.
func confirmed(newest, last Snapshot) (Snapshot, error) {
	unrecorded := newest.ID != last.ID && newest.Move == 0 && newest.Origin.Fleet != ""
	if unrecorded && !newest.Unsound { // Choose has a more exact reason for an unsound one.
		return Snapshot{}, fmt.Errorf("the newest snapshot, %s, is from a backup that did not finish, so files may be missing; "+
			"the last backup that finished is %s",
			newest.ShortID(), last.ShortID())
	}
	return newest, nil
}

// chooseWithoutHistory chooses the backup to restore when the repository has none from this fleet's own
// sequence of backups. The argument `history` identifies that sequence, and is zero if it is unknown.
func (l Listing) chooseWithoutHistory(now, history Origin) (Snapshot, error) {
	candidates := l.heads()
	ofThisFleet := matching(l.Complete, func(s Snapshot) bool { return now.Fleet != "" && s.Origin.Fleet == now.Fleet })
	byCopy := false
	// Snapshots with this fleet's ID may have been taken by a restored copy of the fleet. There is no way
	// to tell whether that copy is an ancestor of this fleet.
	if len(ofThisFleet) > 0 {
		candidates = lastOfEachHistory(ofThisFleet)
		byCopy = history.Fleet != "" || candidates[0].Origin.Generation >= now.Generation || len(candidates[0].Origin.After) > 0
	}
	if len(candidates) != 1 || byCopy {
		return Snapshot{}, fmt.Errorf("%w: the newest snapshot of each backup history is %s", ErrForked, describeAll(candidates))
	}
	return candidates[0], nil
}
