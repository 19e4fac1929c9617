// This file reads where a record of the WAL has found a row, and where it has put one. The layouts are those of
// effects.go.

package pglog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Tuple is the place of a row's version, which PostgreSQL calls its ctid.
type Tuple struct {
	File
	Block  uint32
	Offset uint16
}

// TupleChange is what one record has done. An insertion has no Old, and a deletion no New.
type TupleChange struct {
	Operation
	Old, New    Tuple
	Transaction uint32
	Count       int64 // the rows of an insertion; if there are several, New has only their block
	IsMove      bool  // an update has deleted the row, and inserts it into another partition next
	// Born is when a row was last put at Old. It is 0 if that precedes the first commit of the search.
	Born, start Position
}

// File returns the one that was changed.
func (c TupleChange) File() File { return cmp.Or(c.Old.File, c.New.File) }

// The resource managers of tables, and the record of an insertion of several rows.
const ofHeap2, ofHeap, multiInsertInfo = 9, 10, 0x50

// blocks returns the first two blocks that a whole record refers to, and its main data.
func (r record) blocks(magic uint16) (blocks [2]Tuple, data fields) {
	const hasImage, isSameFile, lastBlock = 0x10, 0x80, 32
	var last Tuple
	for rest := fields(r.head[recordHeader:]); len(rest) > 0; {
		switch id := rest.byte(); {
		case id <= lastBlock:
			flags := rest.byte()
			if rest.take(2); flags&hasImage != 0 {
				rest.skipImage(magic)
			}
			if flags&isSameFile == 0 {
				last.File = rest.file()
			}
			if last.Block = rest.number(); id < 2 {
				blocks[id] = last
			}
		case id == shortData:
			return blocks, r.head[max(0, len(r.head)-int(rest.byte())):]
		case id == longData:
			return blocks, r.head[max(0, len(r.head)-int(rest.number())):]
		default:
			rest.take(headerLengths[id] - 1)
		}
	}
	return blocks, nil
}

// tuples returns a zero change unless a whole record changes rows.
func (r record) tuples(magic uint16) (c TupleChange) {
	const isPartitionMove = 0x10
	isMulti := r.manager() == ofHeap2 && r.info()&0x70 == multiInsertInfo
	if _, c.Operation = r.row(magic); c.Operation == 0 && !isMulti {
		return c
	}
	blocks, data := r.blocks(magic)
	at := func(block Tuple) Tuple {
		block.Offset = uint16(data.byte()) | uint16(data.byte())<<8
		return block
	}
	switch c.Transaction, c.start = r.transaction(), r.start; {
	case isMulti:
		data.take(2)
		c.Operation, c.New, c.Count = Insert, blocks[0], int64(at(Tuple{}).Offset)
	case c.Operation == Insert:
		c.New, c.Count = at(blocks[0]), 1
	case c.Operation == Delete:
		data.take(4)
		c.Old = at(blocks[0])
		data.take(1)
		c.IsMove = data.byte()&isPartitionMove != 0
	default:
		data.take(4)
		c.Old = at(cmp.Or(blocks[1], blocks[0]))
		data.take(6)
		c.New = at(blocks[0])
	}
	return c
}

// tupleTally collects the tuples of the transactions that are open.
type tupleTally struct {
	open map[uint32][]TupleChange
	// born has the places at which rows were put between the first and the last commit of the search.
	born        map[Tuple]Position
	first, last Position
}

func (t *tupleTally) add(c TupleChange) {
	if c.Operation == 0 || c.start > t.last {
		return
	}
	c.Born = max(t.born[c.Old], t.born[Tuple{File: c.Old.File, Block: c.Old.Block}])
	if t.open[c.Transaction] = append(t.open[c.Transaction], c); c.start > t.first && c.Operation != Delete {
		t.born[c.New] = c.start
	}
}

// take returns the changes of a transaction and its savepoints, in their order.
func (t *tupleTally) take(transactions []uint32) (all []TupleChange) {
	for _, id := range transactions {
		all = append(all, t.open[id]...)
		delete(t.open, id)
	}
	slices.SortFunc(all, func(a, b TupleChange) int { return cmp.Compare(a.start, b.start) })
	return all
}

// ReadTuples returns the whole commits at some positions with their tuples, in the order of the WAL.
func ReadTuples(ctx context.Context, store Store, h History, positions []Position) (found []Commit, err error) {
	positions = slices.Compact(slices.Sorted(slices.Values(positions)))
	isPartial := func(c Commit) bool { return c.IsPartial }
	for _, lead := range []time.Duration{usualLead, 2 * Retention} {
		found = nil
		s := Search{Commit: positions[0], through: positions[len(positions)-1], lead: lead}
		_, err = ReadCommits(ctx, store, h, s, func(c Commit) {
			if _, isNamed := slices.BinarySearch(positions, c.Start); isNamed {
				found = append(found, c)
			}
		})
		for i, p := range positions {
			if err == nil && (i >= len(found) || found[i].Start != p) {
				err = fmt.Errorf("the stored WAL has no commit %s that has changed rows", p)
			}
		}
		if err != nil || !slices.ContainsFunc(found, isPartial) {
			return found, err
		}
	}
	return nil, errors.New("the stored WAL lacks the beginning of that transaction")
}
