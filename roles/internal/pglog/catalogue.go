// This file reads the catalogue of a repository and of the WAL beside it.

package pglog

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// Catalogue lists the restore points of a repository, and knows the pieces that lead to each moment.
type Catalogue struct {
	restorepoint.Catalogue

	snapshots   restorepoint.Catalogue // with a point for each base, which lacks its span
	bases       []Base
	switches    []Switch
	inventories map[string]*inventory
	routes      []route
	named       string    // the history that the target names, or ""
	nextBase    time.Time // when that history has got its first base after those that were read, or zero
}

// ReadCatalogue completes a listing with what the store has, as far as a target needs that. The store is nil if the
// repository can have no WAL.
func ReadCatalogue(
	ctx context.Context, listing restic.Listing, store Store, own restorepoint.Expectation, target restorepoint.Target,
) (*Catalogue, error) {
	c := &Catalogue{snapshots: listing.Catalogue(own), inventories: map[string]*inventory{}}
	c.Catalogue = c.snapshots
	// A recovered fleet needs the WAL to tell a rehearsal from its own past.
	wantsSnapshot := target.Want == restorepoint.WantSnapshot || target.Want == restorepoint.WantLastBackup
	if store == nil || wantsSnapshot && !own.Restored {
		return c, nil
	}
	c.bases, c.named, store = basesOf(listing.Bases), target.Moment.History, withPatience(store)
	until := everything
	if near := basesBefore(c.bases, target.Moment); len(near) > 0 && !own.Restored {
		c.bases, until = near, Position(target.Moment.Position)
		c.nextBase = firstBaseAfter(listing.Bases, target.Moment)
	} else if err := c.readSwitches(ctx, store); err != nil {
		return nil, err
	}
	for _, b := range c.bases {
		c.addStart(store, b.History, b.Start)
	}
	for _, v := range c.inventories {
		if err := v.read(ctx, until); err != nil {
			return nil, err
		}
	}
	c.link()
	return c, nil
}

// basesBefore returns the last few bases that lead to a moment with a position. An undo waits for the listing, so it
// reads no more than its base and one or two to fall back on.
func basesBefore(all []Base, m restorepoint.Moment) []Base {
	const enough = 3
	near := slices.DeleteFunc(slices.Clone(all), func(b Base) bool {
		return b.History != m.History || b.Start > Position(m.Position)
	})
	slices.SortFunc(near, func(a, b Base) int { return int(int64(b.Start) - int64(a.Start)) })
	return near[:min(len(near), enough)]
}

// firstBaseAfter returns the time of the first base that follows a moment with a position, or zero.
func firstBaseAfter(bases []restic.Snapshot, m restorepoint.Moment) (first time.Time) {
	for _, s := range bases {
		follows := s.Base.History == m.History && s.Base.Start > m.Position
		if follows && (first.IsZero() || s.Time.Before(first)) {
			first = s.Time
		}
	}
	return first
}

func (c *Catalogue) readSwitches(ctx context.Context, store Store) (err error) {
	if c.switches, err = readSwitches(ctx, store); err != nil {
		return err
	}
	for _, s := range c.switches {
		if s.History != "" {
			c.addStart(store, s.History, s.Start)
		}
	}
	return nil
}

func (c *Catalogue) addStart(store Store, history string, start Position) {
	v := c.inventories[history]
	if v == nil {
		v = &inventory{shelf: shelf{store: store, history: history}}
		c.inventories[history] = v
	}
	if i, found := slices.BinarySearch(v.starts, start); !found {
		v.starts = slices.Insert(v.starts, i, start)
	}
}

// link makes the points of the inventories.
func (c *Catalogue) link() {
	c.Catalogue, c.routes = c.snapshots, nil
	c.Points = slices.Clone(c.Points)
	pointOf := map[string]restorepoint.Point{}
	for _, b := range c.bases {
		r := c.inventories[b.History].routeOf(b)
		p := &c.Points[slices.IndexFunc(c.Points, func(p restorepoint.Point) bool { return p.ID == b.ID })]
		if p.Span = r.span; len(r.span.Readings) == 0 {
			p.Doubt = errIncompleteBase
		}
		c.routes, pointOf[b.ID] = append(c.routes, r), *p
	}
	for _, s := range c.switches {
		c.Switches = append(c.Switches, s.Switch)
		for _, r := range c.routes {
			if s.History == "" {
				break
			}
			if next, ok := r.continuedBy(c.inventories[s.History], s); ok {
				p := pointOf[r.base.ID]
				p.Origin, p.Span = s.Origin, next.span
				c.routes, c.Points = append(c.routes, next), append(c.Points, p)
			}
		}
	}
}

// Choose plans the restore of a target. If that is so recent that a receiver is about to store it, Choose waits.
func (c *Catalogue) Choose(ctx context.Context, target restorepoint.Target) (restorepoint.Plan, error) {
	for {
		plan, err := restorepoint.Choose(c.Catalogue, target)
		unreachable, _ := errors.AsType[restorepoint.Unreachable](errors.Join(err, plan.Loss))
		isLive := time.Since(unreachable.EndsAt) < markEvery+silenceLimit
		hasCome := !target.Moment.Time.After(time.Now().Add(MaxLoss))
		if target.Want != restorepoint.WantTime || !isLive || !hasCome {
			return plan, err
		}
		if err := backoff.Sleep(ctx, time.Second); err != nil {
			return plan, err
		}
		for _, v := range c.inventories {
			if err := v.extend(ctx); err != nil {
				return plan, err
			}
		}
		c.link()
	}
}

// Replay returns the pieces of a source of the kind WAL, which must come from a plan for this catalogue.
func (c *Catalogue) Replay(source restorepoint.Source) Plan {
	i := slices.IndexFunc(c.routes, func(r route) bool {
		return r.base.ID == source.Point.ID && r.span.Stream == source.Point.Span.Stream
	})
	return c.routes[i].plan(source.Stop)
}

// NoteFailure records why the replay of a source has failed, so that the next choice avoids it. Anything but a
// [Damage] of the WAL puts its base backup in doubt.
func (c *Catalogue) NoteFailure(source restorepoint.Source, failure error) {
	damage, isDamage := errors.AsType[Damage](failure)
	if !isDamage || damage.To == 0 {
		c.Catalogue = c.Doubting(source.Point.ID, failure)
		return
	}
	from, to := restorepoint.Position(damage.From), restorepoint.Position(damage.To)
	c.Catalogue = c.Cutting(source.Point.Span.Stream, from, to, failure)
}

// Survey returns the periods that a lineage can restore, from old to new.
func Survey(
	ctx context.Context, listing restic.Listing, store Store, own restorepoint.Origin,
) ([]restorepoint.Period, error) {
	c, err := readLineage(ctx, listing, store, own)
	if err != nil {
		return nil, err
	}
	return c.Periods(own), nil
}

func readLineage(
	ctx context.Context, listing restic.Listing, store Store, own restorepoint.Origin,
) (*Catalogue, error) {
	listing.Bases = slices.DeleteFunc(slices.Clone(listing.Bases), func(s restic.Snapshot) bool {
		return !own.Owns(s.Origin)
	})
	return ReadCatalogue(ctx, listing, store, restorepoint.Expectation{}, restorepoint.Newest())
}
