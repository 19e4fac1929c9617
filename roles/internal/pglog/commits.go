// This file reads from the stored WAL what each commit has done. It needs no server, and sees no row's content.

package pglog

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"
)

// Change is an operation on the rows of one file.
type Change struct {
	File
	Operation
}

// Commit is a transaction that has changed rows or deleted files.
type Commit struct {
	Start   Position // of its record, so a replay up to there lacks it
	End     Position
	Time    time.Time
	Rows    map[Change]int64 // an insertion of several rows at once is left out
	Deleted []File
	// IsPartial is true if the transaction may have begun before the WAL that was read, and changed more rows.
	IsPartial bool
	Tuples    []TupleChange // only from [ReadTuples]
}

// In returns the part of a commit that concerns one database, and whether there is any.
func (c Commit) In(database uint32) (_ Commit, ok bool) {
	maps.DeleteFunc(c.Rows, func(c Change, _ int64) bool { return c.Database != database })
	c.Deleted = slices.DeleteFunc(c.Deleted, func(f File) bool { return f.Database != database })
	c.Tuples = slices.DeleteFunc(c.Tuples, func(c TupleChange) bool { return c.File().Database != database })
	return c, len(c.Rows)+len(c.Deleted) > 0
}

// Search selects the commits of a period, or else the one at a position.
type Search struct {
	Since, Until time.Time
	Commit       Position
	// through makes it select all commits from Commit to there, with their tuples.
	through Position
	lead    time.Duration
}

// Searched says which part of a period the WAL has.
type Searched struct {
	From, To time.Time
	HasGap   bool
}

// usualLead is how much of the WAL before a period is read, for the transactions that have begun earlier.
const usualLead = 10 * time.Minute

// ReadCommits calls visit for the commits that a search selects, in their order.
func ReadCommits(ctx context.Context, store Store, h History, s Search, visit func(Commit)) (Searched, error) {
	s.lead = cmp.Or(s.lead, usualLead)
	v, err := s.list(ctx, withPatience(store), h)
	if err != nil || len(v.pieces) == 0 {
		return Searched{}, err
	}
	first, last, searched := s.narrow(v.pieces)
	from := max(h.segmentOf(v.pieces[first].start), h.segmentOf(v.pieces[0].start+h.SegmentSize-1))
	v.pieces = v.pieces[:last+1]
	for {
		c := v.chainFrom(from)
		tally := commitTally{open: map[uint32]map[Change]int64{}, visit: func(c Commit) {
			isNamed := s.Commit <= c.Start && c.Start <= max(s.Commit, s.through)
			if isNamed || s.Commit == 0 && !c.Time.Before(s.Since) && !c.Time.After(s.Until) {
				visit(c)
			}
		}}
		if s.through != 0 {
			tally.tuples = &tupleTally{map[uint32][]TupleChange{}, map[Tuple]Position{}, s.Commit, s.through}
		}
		if err := tally.read(ctx, v.shelf, h, from, c.pieces); err != nil || c.resume == 0 {
			return searched, err
		}
		searched.HasGap, from = true, h.segmentOf(c.resume+h.SegmentSize-1)
	}
}

// list lists the pieces from the last base backup before the search on.
func (s Search) list(ctx context.Context, store Store, h History) (v inventory, err error) {
	if v.shelf, err = openShelf(ctx, store, h.ID); err != nil {
		return v, err
	}
	bases, err := v.shelf.list(ctx, labels, 0, nil)
	var from Position
	for _, b := range bases {
		if s.Commit == 0 && b.time.Before(s.Since.Add(-s.lead)) || b.end < s.Commit && s.lead == usualLead {
			from = b.start
		}
	}
	if err == nil {
		v.pieces, err = v.shelf.list(ctx, pieces, from+1, nil)
	}
	return v, err
}

// narrow returns the first and the last of the pieces that a search needs.
func (s Search) narrow(all []object) (first, last int, searched Searched) {
	first, last = len(all)-1, len(all)-1
	if s.Commit != 0 {
		if i := slices.IndexFunc(all, func(o object) bool { return o.end > s.Commit }); i >= 0 {
			first = i
		}
		// The record may continue in later pieces, but not in one that follows a piece with a time.
		if i := slices.IndexFunc(all[first:], func(o object) bool { return o.time.After(noTime) }); i >= 0 {
			s.Since, s.Until = all[first+i].time, all[first+i].time
		} else {
			return first, last, searched
		}
	}
	for i, o := range slices.Backward(all) {
		if !o.time.After(noTime) {
			continue
		}
		if searched.From = o.time; searched.To.IsZero() {
			searched.To = o.time
		}
		if o.time.After(s.Until.Add(time.Minute)) && o.start > s.through {
			last = i
		}
		if first = min(first, i); o.time.Before(s.Since.Add(-s.lead)) {
			return first, last, searched
		}
	}
	return 0, last, searched
}

// commitTally counts the changes of the transactions that are open.
type commitTally struct {
	visit   func(Commit)
	scanner scanner
	open    map[uint32]map[Change]int64
	// firstWhole is a transaction from which on all have begun within the WAL that is read, or 0 until that is known.
	firstWhole uint32
	tuples     *tupleTally // may be nil
}

// read reads consecutive pieces from the start of a segment on.
func (t *commitTally) read(ctx context.Context, s shelf, h History, start Position, all []object) error {
	var p Plan
	for _, o := range all {
		p.parts = append(p.parts, part{s, o, o.end})
	}
	t.scanner.visit, t.scanner.keepsRows = t.add, t.tuples != nil
	segments := assembler{size: h.SegmentSize, start: start, use: t.scanner.scan}
	return errors.Join(p.download(ctx, h.Key, segments.add), segments.flush())
}

func (t *commitTally) add(r record) {
	if t.tuples != nil {
		t.tuples.add(r.tuples(t.scanner.magic))
	}
	if file, operation := r.row(t.scanner.magic); operation != 0 {
		rows := t.open[r.transaction()]
		if rows == nil {
			rows = map[Change]int64{}
			t.open[r.transaction()] = rows
		}
		rows[Change{file, operation}]++
		return
	}
	if t.firstWhole == 0 {
		t.firstWhole = r.nextTransaction()
	}
	e, isEnding := r.ending(t.scanner.magic)
	if !isEnding {
		return
	}
	c := Commit{Start: r.start, End: r.end, Deleted: e.deleted}
	if t.tuples != nil {
		c.Tuples = t.tuples.take(e.transactions)
	}
	c.IsPartial = t.firstWhole == 0 || int32(e.transactions[0]-t.firstWhole) < 0 // The numbers wrap around.
	for _, id := range e.transactions {
		if c.Rows == nil {
			c.Rows = t.open[id]
		} else {
			for change, n := range t.open[id] {
				c.Rows[change] += n
			}
		}
		delete(t.open, id)
	}
	var isCommit bool
	if c.Time, isCommit = r.commit(); isCommit && len(c.Rows)+len(c.Deleted) > 0 {
		t.visit(c)
	}
}
