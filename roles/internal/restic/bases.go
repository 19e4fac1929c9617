// This file defines the snapshots that are bases of a PostgreSQL's log; see package pglog. They are listed apart from
// the others, because none can be restored without that log, and the log's retention deletes them.

package restic

import (
	"fmt"
	"slices"
	"strings"
)

// Base says which log a snapshot is a base of. Its zero value marks an ordinary snapshot.
type Base struct {
	History string
	Start   uint64 // the position from which it needs the log
	Bytes   int64  // the size of the server's databases
}

const baseFormat = "%s %x %d"

func (b Base) tag() string {
	return logTag + "=" + strings.ReplaceAll(fmt.Sprintf(baseFormat, b.History, b.Start, b.Bytes), " ", ":")
}

func parseBase(value string) (b Base) {
	value = strings.ReplaceAll(value, ":", " ")
	if _, err := fmt.Sscanf(value, baseFormat, &b.History, &b.Start, &b.Bytes); err != nil {
		return Base{}
	}
	return b
}

// BasesOf returns the bases of an origin's history and of its ancestors, newest first.
func (l Listing) BasesOf(o Origin) []Snapshot { return o.own(l.Bases) }

// LineOf is like BasesOf, but also has the bases that an ancestor has taken after the branch.
func (l Listing) LineOf(o Origin) []Snapshot {
	return matching(l.Bases, func(s Snapshot) bool {
		return s.Origin.Fleet == o.Fleet && slices.ContainsFunc(o.After.With(o.point()), s.Origin.point().sameHistory)
	})
}

// Head returns the origin of the newest snapshot or base in the same history as o.
func (l Listing) Head(o Origin) Origin {
	for _, list := range [][]Snapshot{l.Complete, l.Bases} {
		for _, s := range list {
			if s.Origin.SharesHistory(o) && s.Origin.Number > o.Number {
				o = s.Origin
			}
		}
	}
	return o
}

// SharesHistory reports whether two origins belong to the same history of one fleet.
func (o Origin) SharesHistory(other Origin) bool {
	return o.Fleet == other.Fleet && o.point().sameHistory(other.point())
}
