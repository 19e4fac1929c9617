// This file finds the gaps in a catalogue, and keeps them in a shipper's state. So the status stops offering their
// moments, and a base backup ends a gap that reaches the present.

package pglog

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
)

// Gaps returns the times that the histories of the catalogue cannot restore, as far as it has been read.
func (c *Catalogue) Gaps() (gaps []restorepoint.Gap) {
	histories := []string{c.named}
	for _, p := range c.Points {
		histories = append(histories, p.Span.Stream)
	}
	slices.Sort(histories)
	for _, history := range slices.Compact(histories) {
		if history != "" {
			gaps = append(gaps, c.gapsOf(history)...)
		}
	}
	return gaps
}

func (c *Catalogue) gapsOf(history string) (gaps []restorepoint.Gap) {
	add := func(from, until time.Time, cause error) {
		gaps = append(gaps, restorepoint.Gap{
			History: history, From: from.UTC(), Until: until.UTC(), Cause: cause.Error(),
			IsDamage: errors.Is(cause, ErrDamaged) || errors.Is(cause, restic.ErrLostData),
		})
	}
	var usable []restorepoint.Point
	doubt := errors.New("the repository has no base backup")
	for _, p := range c.Points {
		if p.Span.Stream == history && p.Doubt != nil {
			doubt = p.Doubt
		} else if p.Span.Stream == history {
			usable = append(usable, p)
		}
	}
	if len(usable) == 0 {
		add(time.Time{}, c.nextBase, doubt)
	}
	slices.SortFunc(usable, func(a, b restorepoint.Point) int {
		return cmp.Or(cmp.Compare(a.Span.Last, b.Span.Last), cmp.Compare(a.Span.First, b.Span.First))
	})
	for i, p := range usable {
		switch isLast := i == len(usable)-1; {
		case p.Span.Gap == nil:
		case isLast:
			add(p.Time(), c.nextBase, p.Span.Gap)
		case usable[i+1].Span.Last > p.Span.Last:
			add(p.Time(), usable[i+1].Span.Readings[0].Time, p.Span.Gap)
		}
	}
	return gaps
}

func (s State) openGap() (restorepoint.Gap, bool) { return restorepoint.OpenGap(s.Gaps, s.History.ID) }

// NoteGaps records what a restore or a drill has found.
func (s *Shipper) NoteGaps(found []restorepoint.Gap) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.setGaps(slices.Concat(s.state.Gaps, found))
}

// Survey is like the function [Survey]. It also replaces the gaps that a listing can show.
func (s *Shipper) Survey(
	ctx context.Context, listing restic.Listing, store Store, own restorepoint.Origin,
) ([]restorepoint.Period, error) {
	c, err := readLineage(ctx, listing, store, own)
	if err != nil {
		return nil, err
	}
	periods := c.Periods(own)
	isOutdated := func(g restorepoint.Gap) bool {
		return !g.IsDamage || !slices.ContainsFunc(periods, g.Overlaps)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	followsGap := slices.ContainsFunc(s.state.Gaps, func(g restorepoint.Gap) bool {
		return time.Since(g.Until) < BaseRetry
	})
	s.setGaps(append(slices.DeleteFunc(slices.Clone(s.state.Gaps), isOutdated), c.Gaps()...))
	// A bucket that loses the WAL of a base backup at once must not get one after another.
	if _, isOpen := s.state.openGap(); isOpen && followsGap {
		s.retryAt = time.Now().Add(BaseRetry)
	}
	return periods, nil
}

// closeGaps ends the open gaps of the present history with a base backup. The caller holds the mutex.
func (s *Shipper) closeGaps(at time.Time) {
	gaps := slices.Clone(s.state.Gaps)
	for i, g := range gaps {
		if g.History == s.state.History.ID && g.Until.IsZero() {
			gaps[i].Until = at
		}
	}
	s.setGaps(gaps)
}

// setGaps keeps the newest of some gaps, which it may reorder. The caller holds the mutex.
func (s *Shipper) setGaps(gaps []restorepoint.Gap) {
	// An attempt that has failed leaves a history without a usable base, which no status offers.
	gaps = slices.DeleteFunc(gaps, func(g restorepoint.Gap) bool {
		return g.From.IsZero() && g.History != s.state.History.ID
	})
	order := func(a, b restorepoint.Gap) int {
		return cmp.Or(a.From.Compare(b.From), a.Until.Compare(b.Until), cmp.Compare(a.History, b.History))
	}
	isSame := func(a, b restorepoint.Gap) bool { return order(a, b) == 0 }
	slices.SortStableFunc(gaps, order)
	gaps = slices.CompactFunc(gaps, isSame)
	gaps = gaps[max(0, len(gaps)-restorepoint.MaxGaps):]
	if slices.EqualFunc(gaps, s.state.Gaps, isSame) {
		return
	}
	s.state.Gaps = gaps
	if s.state.hasBase() {
		_ = s.Save(s.state) // The next drill finds the gaps again.
	}
	s.Changed()
}
