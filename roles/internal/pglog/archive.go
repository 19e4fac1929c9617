// This file lists what a store has of some histories, and links their pieces into spans that can be replayed.

package pglog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

var errIncompleteBase = errors.New("the newest base backup lacks its WAL or its journal")

// Base is a copy of a server's files that the caller has stored. It can be restored only if it has a label too.
type Base struct {
	ID      string // the caller's name for the copy
	History string
	Start   Position // see Files.Start
}

// inventory is what a store has of one history.
type inventory struct {
	shelf  shelf
	starts []Position // of its bases, in ascending order
	labels []object
	pieces []object // by their ends
}

// read lists the history from its first base on, up to the first piece that reaches a position. It lists the ranges
// between the bases at once, because a day of a busy server takes dozens of requests.
func (v *inventory) read(ctx context.Context, until Position) (err error) {
	var labelsErr error
	listedLabels := tasks.Async(func() error {
		v.labels, labelsErr = shelf{store: v.shelf.store, history: v.shelf.history}.list(ctx, labels, 0, nil)
		return nil
	})
	v.shelf, err = openShelf(ctx, v.shelf.store, v.shelf.history)
	if err = errors.Join(err, <-listedLabels, labelsErr); err != nil {
		return err
	}
	v.labels = slices.DeleteFunc(v.labels, func(o object) bool { return o.end > v.shelf.lineage.endOf(o.timeline) })
	ranges := make([][]object, len(v.starts))
	var results []<-chan error
	for i, start := range v.starts {
		isCovered := false
		ends := func(o object) bool {
			isBeyond := isCovered || i+1 < len(v.starts) && o.end >= v.starts[i+1]
			isCovered = o.end >= until
			return isBeyond
		}
		results = append(results, tasks.Async(func() (err error) {
			ranges[i], err = v.shelf.list(ctx, pieces, start, ends)
			return err
		}))
	}
	for _, result := range results {
		if failure := <-result; err == nil {
			err = failure
		}
	}
	v.pieces = slices.Concat(ranges...)
	return err
}

// extend adds the pieces that have been stored since the history was read.
func (v *inventory) extend(ctx context.Context) error {
	current, err := openShelf(ctx, v.shelf.store, v.shelf.history)
	if err != nil {
		return err
	}
	if len(v.pieces) == 0 || len(current.lineage) != len(v.shelf.lineage) {
		return v.read(ctx, everything)
	}
	from := v.pieces[len(v.pieces)-1].end
	added, err := v.shelf.list(ctx, pieces, from, nil)
	if err == nil {
		v.pieces = append(slices.DeleteFunc(v.pieces, func(o object) bool { return o.end >= from }), added...)
	}
	return err
}

// chain is a contiguous part of a history.
type chain struct {
	pieces []object // each ends after the one before it
	end    Position
	resume Position // the start of the first piece after a gap, or 0 if the history ends with the chain
}

// chainFrom links pieces from a position on, until the first gap.
func (v *inventory) chainFrom(from Position) chain {
	c := chain{end: from}
	byStart := func(a, b object) int { return cmp.Or(cmp.Compare(a.start, b.start), cmp.Compare(a.end, b.end)) }
	first, _ := slices.BinarySearchFunc(v.pieces, from, func(o object, p Position) int { return cmp.Compare(o.end, p) })
	for _, p := range slices.SortedStableFunc(slices.Values(v.pieces[first:]), byStart) {
		if p.start > c.end {
			c.resume = p.start
			break
		}
		if p.end > c.end {
			c.pieces, c.end = append(c.pieces, p), p.end
		}
	}
	return c
}

// readings returns the times that the server's clock has shown from a first reading on, up to a position.
func (v *inventory) readings(first restorepoint.Reading, until Position) []restorepoint.Reading {
	all := []restorepoint.Reading{first}
	var last time.Time
	for _, p := range v.pieces {
		at := p.completeAt()
		if at.Equal(noTime) || at.Equal(last) || p.end > until {
			continue
		}
		last = at
		r := restorepoint.Reading{Time: at, From: restorepoint.Position(p.start), To: restorepoint.Position(p.end)}
		// A receiver that lags gives a piece an earlier time than that of its last bytes.
		isLater := r.To >= first.To && at.After(first.Time)
		isAfterStep := r.From >= first.To && at.Before(first.Time.Add(-MaxLoss))
		if isLater || isAfterStep {
			r.From = max(r.From, first.To)
			all = append(all, r)
		}
	}
	return all
}

// spanOf returns what a chain can restore after a first reading.
func (v *inventory) spanOf(c chain, start Position, first restorepoint.Reading) restorepoint.Span {
	span := restorepoint.Span{
		Stream: v.shelf.history, Start: restorepoint.Position(start), First: first.To,
		Last: restorepoint.Position(c.end),
	}
	if span.Last < span.First {
		return span
	}
	span.Readings = v.readings(first, c.end)
	span.StoredUntil = first.Time
	for _, p := range slices.Backward(v.pieces) {
		if at := p.completeAt(); !at.Equal(noTime) {
			span.StoredUntil = at
			break
		}
	}
	if c.resume != 0 {
		span.Gap = fmt.Errorf("the bucket lacks the changes from %s to %s, which follows %s", c.end, c.resume,
			span.Readings[len(span.Readings)-1].Time.UTC().Format(time.DateTime+" UTC"))
	}
	return span
}

// route is the way from a base backup through one history, or through several that continue each other.
type route struct {
	base  Base
	label object
	legs  []leg
	span  restorepoint.Span
}

// leg is the part of a route that lies in one history. It ends where the next begins.
type leg struct {
	*inventory
	from Position
}

// routeOf returns the route through a base's own history. Its span has no readings if the base cannot be restored.
func (v *inventory) routeOf(b Base) route {
	r := route{base: b, legs: []leg{{v, b.Start}}, span: restorepoint.Span{Stream: b.History}}
	if i := slices.IndexFunc(v.labels, func(o object) bool { return o.start == b.Start }); i >= 0 {
		r.label = v.labels[i]
		end := restorepoint.Position(r.label.end)
		r.span = v.spanOf(v.chainFrom(b.Start), b.Start, restorepoint.Reading{Time: r.label.time, From: end, To: end})
	}
	return r
}

// continuedBy returns the route on into the history of a server that has replayed r. It returns false if r does not
// lead there, or if nothing of that history is stored.
func (r route) continuedBy(v *inventory, s Switch) (next route, ok bool) {
	replayed, _ := restorepoint.ParseMoment(s.Source)
	stop := restorepoint.Position(replayed.Position)
	leadsThere := r.span.Stream == replayed.History && r.span.First <= stop && stop <= r.span.Last
	if len(r.span.Readings) == 0 || !leadsThere || s.Start < r.legs[len(r.legs)-1].from {
		return next, false
	}
	c := v.chainFrom(s.Start)
	i := slices.IndexFunc(v.pieces, func(o object) bool {
		return o.end >= s.Opened && o.end <= c.end && !o.completeAt().Equal(noTime)
	})
	if i < 0 {
		return next, false
	}
	opened := restorepoint.Position(s.Opened)
	next = route{base: r.base, label: r.label, legs: append(slices.Clip(r.legs), leg{v, s.Start})}
	next.span = v.spanOf(c, r.base.Start, restorepoint.Reading{Time: s.Time, From: opened, To: opened})
	return next, true
}

// plan returns the pieces of the route up to a stop.
func (r route) plan(stop restorepoint.Stop) Plan {
	p := Plan{Base: r.base, stop: stop, label: r.label, shelf: r.legs[0].shelf}
	for i, l := range r.legs {
		limit := everything
		if i+1 < len(r.legs) {
			limit = r.legs[i+1].from
		}
		for _, b := range l.shelf.lineage {
			if b.start < limit {
				p.lineage, p.branches = append(p.lineage, b), append(p.branches, l.shelf)
			}
		}
		reached := l.from
		for _, piece := range l.chainFrom(l.from).pieces {
			if reached >= min(limit, Position(stop.Until)) {
				break
			}
			reached = min(piece.end, limit)
			p.parts = append(p.parts, part{l.shelf, piece, reached})
		}
	}
	return p
}
