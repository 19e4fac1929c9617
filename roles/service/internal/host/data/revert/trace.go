// This file follows each row through the changes of the commits, from its old place to its last one.

package revert

import (
	"github.com/forgeyard/forgeyard/roles/internal/pglog"
)

// row is one that the commits have found, and then deleted or updated.
type row struct {
	old, new pglog.Tuple // new is zero if it was deleted
	writer   uint32      // the transaction that has written new
	born     pglog.Position
	// first is the start of the first commit that has changed it, and end the end of the last.
	first, end pglog.Position

	step              *step // the one that has its old values, once they are found
	hasNew, isIgnored bool
}

func (x *row) isDeleted() bool { return x.new == pglog.Tuple{} }
func (x *row) lacksNew() bool  { return x.step != nil && !x.isDeleted() && !x.hasNew }

// trace returns the rows in the order of their first changes. It also counts those that were inserted and have stayed.
// tableOf returns nil for an unknown file.
func trace(commits []pglog.Commit, tableOf func(pglog.File) *table) (rows []*row, inserted int64) {
	at := map[pglog.Tuple]*row{}  // the rows that the commits have written, by their present places
	moving := map[uint32][]*row{} // those that have left a partition, by their target
	for _, c := range commits {
		for _, change := range c.Tuples {
			t := tableOf(change.File())
			if t != nil && t.Target == 0 {
				continue
			}
			x := at[change.Old]
			delete(at, change.Old)
			switch {
			case change.Operation == pglog.Insert && t != nil && len(moving[t.Target]) > 0:
				last := len(moving[t.Target]) - 1
				x, moving[t.Target] = moving[t.Target][last], moving[t.Target][:last]
			case change.Operation == pglog.Insert:
				if x = (&row{isIgnored: true}); t != nil {
					inserted += change.Count
				}
			case x == nil || change.Born > x.end: // The place has been reused since.
				x = &row{old: change.Old, born: change.Born, first: c.Start}
				rows = append(rows, x)
			case x.isIgnored && change.Operation == pglog.Delete && !change.IsMove && t != nil:
				inserted--
			}
			if x.new, x.writer, x.end = change.New, change.Transaction, c.End; !x.isDeleted() {
				at[x.new] = x
			}
			if change.IsMove && t != nil {
				moving[t.Target] = append(moving[t.Target], x)
			}
		}
		clear(moving)
	}
	return rows, inserted
}
