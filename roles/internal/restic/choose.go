// Choosing the snapshot of a restore for which nobody has named one.

package restic

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
)

// Expectation is what a fleet knows about its own snapshots.
type Expectation struct {
	Origin   Origin
	Last     string // the last snapshot that the fleet has recorded; "": none
	Restored bool   // the fleet's database was restored since, so Last may be outdated
}

// ErrNoSnapshot says that there is nothing to restore.
var ErrNoSnapshot = errors.New("the repository has no complete snapshot")

// Choose returns the newest snapshot. It fails if that may not be the snapshot that a person means, who must then name one.
func (l Listing) Choose(e Expectation) (Snapshot, error) {
	last, found := l.Find(e.Last)
	switch {
	case l.Unreadable != "":
		return Snapshot{}, fmt.Errorf("a snapshot cannot be read, and it may be the newest (%s)", l.Unreadable)
	case len(l.Complete) == 0:
		return Snapshot{}, ErrNoSnapshot
	case e.Last != "" && !e.Restored && !found:
		return Snapshot{}, fmt.Errorf("the last backup, %s, is missing from the repository", e.Last)
	}
	newest, own := l.newest(), e.Origin.own(l.Complete)
	hasOwn := len(own) > 0 && (found || own[0].Origin.Fleet != "")
	unconfirmed := found && newest.Move == 0 && newest.Origin.Fleet != ""
	switch {
	case e.Restored, !hasOwn, newest == last:
		return newest, nil
	case newest == own[0] && unconfirmed: // its host may have died before it could mark the snapshot as incomplete
		return Snapshot{}, fmt.Errorf("the backup of the newest snapshot, %s, did not finish, so files may be missing; the last one that finished is %s",
			newest.ShortID(), last.ShortID())
	case newest == own[0]:
		return newest, nil
	}
	return Snapshot{}, fmt.Errorf("the newest snapshot, %s, was taken by another fleet; the newest of this fleet is %s", newest.ShortID(), own[0].ShortID())
}

// newest compares the last snapshot of each fleet by time, because the sequences of two fleets are unrelated.
func (l Listing) newest() Snapshot {
	lastOf := map[string]Snapshot{}
	for _, s := range l.Complete {
		if other, seen := lastOf[s.Origin.Fleet]; !seen || newestFirst(s, other) < 0 {
			lastOf[s.Origin.Fleet] = s
		}
	}
	return slices.MaxFunc(slices.Collect(maps.Values(lastOf)), func(a, b Snapshot) int { return cmp.Or(a.Time.Compare(b.Time), newestFirst(b, a)) })
}
