// This file finds a moment among the points. The order of the WAL decides, because the server's clock may be stepped.

package restorepoint

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"
)

const (
	// commitTime is how much later than its own time a commit may reach the WAL.
	commitTime = 2 * time.Second
	// jitter is by how much a reading may precede an earlier one although the clock was not stepped.
	jitter = 5 * time.Second
	// longSilence is the time between two readings from which the clock may have jumped.
	longSilence = 5 * time.Minute
)

func stopAt(span Point, at time.Time, position Position) Stop {
	m := Moment{Time: at.UTC().Truncate(time.Microsecond), History: span.Span.Stream, Position: uint64(position)}
	return Stop{Moment: m, After: position, Until: position}
}

func stopAtEnd(span Point) Stop { return stopAt(span, span.Time(), span.Span.Last) }

// atPosition takes the newest base backup that leads to a position, in whichever lineage that is.
func (c Catalogue) atPosition(m Moment) (Source, error) {
	position := Position(m.Position)
	spans := matching(c.Points, func(p Point) bool {
		return p.isReplayable() && p.Span.Stream == m.History && p.Span.First <= position
	})
	if i := slices.IndexFunc(spans, func(p Point) bool { return position <= p.Span.Last }); i >= 0 {
		return Source{Point: spans[i], Stop: stopAt(spans[i], m.Time, position)}, nil
	}
	return Source{}, unreachable(spans, c.pointsOf(c.recorded()), m.Time)
}

var errRestoredFromEnd = errors.New("the server was lost, and its data came back from the end of its WAL")

// atTimeOrLoss is like atTime. It also takes a time between the end of a WAL and a restore of that end, because the
// status offers an idle server's moments before the WAL confirms them.
func (c Catalogue) atTimeOrLoss(points []Point, at time.Time) (Source, error) {
	source, err := atTime(points, at)
	refusal, _ := errors.AsType[Unreachable](err)
	if refusal.EndsAt.IsZero() {
		return source, err
	}
	end, unreachable := atTime(points, refusal.EndsAt)
	continuesEnd := func(s Switch) bool {
		restored, _ := ParseMoment(s.Source)
		isOfEnd := restored.History == end.Point.Span.Stream && !restored.Time.Before(end.Time())
		return isOfEnd && at.Before(s.Time) && !s.wasReverted(end.Point)
	}
	if unreachable != nil || !slices.ContainsFunc(c.Switches, continuesEnd) {
		return source, err
	}
	end.Loss = errRestoredFromEnd
	return end, nil
}

// atTime takes a moment of the WAL or of a journal. Files otherwise get the last point before that time, of any kind.
func atTime(points []Point, at time.Time) (Source, error) {
	source, err := inWAL(points, at)
	missed, isMissed := errors.AsType[Unreachable](err)
	isOfServer := func(p Point) bool { return p.Kind == WAL && !p.IsJournal || p.Kind == Dump }
	if !isMissed || slices.ContainsFunc(points, isOfServer) {
		return source, err
	}
	last := matching(points, func(p Point) bool {
		return !p.IsUnsound && p.Doubt == nil && !p.Time().After(at) && (p.Kind != WAL || p.isReplayable())
	})
	if len(last) == 0 {
		return Source{}, Unreachable{Cause: "no snapshot precedes that moment", Nearest: nearest(points, at)}
	}
	source = Source{Point: slices.MaxFunc(last, func(a, b Point) int { return a.Time().Compare(b.Time()) })}
	if source.Point.Kind == WAL {
		source.Stop = stopAtEnd(source.Point)
	}
	if slices.ContainsFunc(last, func(p Point) bool { return p.IsJournal }) {
		source.Loss = outsideJournal{missed}
	}
	return source, nil
}

// outsideJournal is the loss of files whose journal has not run at the wanted time.
type outsideJournal struct{ Unreachable }

func (outsideJournal) Error() string {
	return "the journal does not have the moment that was asked for"
}
func (o outsideJournal) Unwrap() error { return o.Unreachable }

// crossing is a place in the WAL at which the clock has passed the wanted time.
type crossing struct {
	Source
	last Reading // the last one that is not later than that time
	// isJump is true if the next reading is much later. The server was stopped then, or its clock has skipped the time.
	isJump bool
	// undone is where the clock came back from that jump, or nil.
	undone *Reading
}

func inWAL(points []Point, at time.Time) (Source, error) {
	var crossings []crossing
	for _, p := range points {
		isOfAncestor := len(crossings) > 0 && p.Origin.compareLineage(crossings[0].Point.Origin) < 0
		if !p.isReplayable() || isOfAncestor {
			continue
		}
		for _, c := range crossingsOf(p, at) {
			// An older base backup leads to the same place. Its reading may be an earlier one than the newer base's
			// label.
			isKnown := func(known crossing) bool {
				return known.Point.ID != p.ID && known.Stop.After < c.Stop.Until && c.Stop.After < known.Stop.Until &&
					known.Point.Span.Stream == p.Span.Stream || known.last == c.last
			}
			if !slices.ContainsFunc(crossings, isKnown) {
				crossings = append(crossings, c)
			}
		}
	}
	if slices.ContainsFunc(crossings, func(c crossing) bool { return !c.isJump }) {
		crossings = slices.DeleteFunc(crossings, func(c crossing) bool { return c.isJump })
	}
	switch {
	case len(crossings) == 0:
		hasBegun := func(p Point) bool { return p.isReplayable() && !p.Span.Readings[0].Time.After(at) }
		return Source{}, unreachable(matching(points, hasBegun), points, at)
	case len(crossings) == 1 && crossings[0].undone == nil:
		return crossings[0].Source, nil
	}
	return Source{}, ambiguous(crossings)
}

// crossingsOf returns a crossing for each run of a span's clock that includes a time.
func crossingsOf(span Point, at time.Time) (crossings []crossing) {
	runs := runsOf(span.Span.Readings)
	for n, run := range runs {
		later := slices.IndexFunc(run, func(r Reading) bool { return r.Time.After(at) })
		if later == 0 || later < 0 && !run[len(run)-1].Time.Equal(at) {
			continue
		}
		if later < 0 {
			later = len(run)
		}
		c := crossing{Source: Source{Point: span}, last: run[later-1]}
		c.Stop = Stop{Moment: Moment{Time: at.UTC()}, After: c.last.From, Until: run[len(run)-1].To}
		if i := slices.IndexFunc(run, func(r Reading) bool { return r.Time.After(at.Add(commitTime)) }); i >= 0 {
			c.Stop.Until = run[i].To
		}
		c.isJump = later < len(run) && run[later].Time.Sub(c.last.Time) > longSilence
		if c.isJump && n+1 < len(runs) && runs[n+1][0].Time.Before(run[later].Time) {
			c.undone = &runs[n+1][0]
		}
		crossings = append(crossings, c)
	}
	return crossings
}

// runsOf splits readings wherever the clock went back.
func runsOf(readings []Reading) (runs [][]Reading) {
	start := 0
	for i, r := range readings {
		if i+1 == len(readings) || readings[i+1].Time.Before(r.Time.Add(-jitter)) {
			runs, start = append(runs, readings[start:i+1]), i+1
		}
	}
	return runs
}

func ambiguous(crossings []crossing) (a Ambiguous) {
	for _, c := range crossings {
		a.Candidates = append(a.Candidates, Source{Point: c.Point, Stop: stopAt(c.Point, c.last.Time, c.last.To)})
		if c.undone != nil {
			before := stopAt(c.Point, c.Stop.Moment.Time, c.undone.From)
			a.Candidates = append(a.Candidates, Source{Point: c.Point, Stop: before})
		}
	}
	slices.SortStableFunc(a.Candidates, func(a, b Source) int {
		if a.Point.Span.Stream != b.Point.Span.Stream {
			return a.Point.Origin.Compare(b.Point.Origin)
		}
		return cmp.Compare(a.Stop.Until, b.Stop.Until)
	})
	return a
}

// unreachable explains why none of the spans that begin before a moment reaches it. The newest span comes first.
func unreachable(begun, points []Point, at time.Time) Unreachable {
	u := Unreachable{Cause: "no base backup precedes that moment"}
	u.Periods, u.Nearest = periodsOf(points), nearest(points, at)
	isDoubted := func(p Point) bool { return p.Kind == WAL && p.Doubt != nil && !errors.Is(p.Doubt, errAssumedDamaged) }
	switch doubted := slices.IndexFunc(points, isDoubted); {
	case len(begun) > 0 && begun[0].Span.Gap != nil:
		u.Cause = begun[0].Span.Gap.Error()
	case len(begun) > 0:
		u.Cause, u.EndsAt = "the stored WAL ends at "+stamp(begun[0].Time()), begun[0].Time()
	case doubted >= 0:
		u.Cause = fmt.Sprintf("no usable base backup precedes that moment: %v", points[doubted].Doubt)
	}
	return u
}

// nearest returns the last snapshot before a time and the first after it. The points are ordered from new to old.
func nearest(points []Point, at time.Time) (sources []Source) {
	snapshots := matching(points, func(p Point) bool { return p.Kind != WAL && !p.IsUnsound })
	before := slices.IndexFunc(snapshots, func(p Point) bool { return !p.Time().After(at) })
	if before < 0 {
		before = len(snapshots)
	}
	for _, p := range slices.Backward(snapshots[max(0, before-1):min(len(snapshots), before+1)]) {
		sources = append(sources, Source{Point: p})
	}
	return sources
}

// Periods returns the times of a lineage of which any moment can be restored, from old to new.
func (c Catalogue) Periods(o Origin) []Period { return periodsOf(c.pointsOf(o)) }

func periodsOf(points []Point) (periods []Period) {
	var last Span
	for _, p := range slices.Backward(points) {
		if !p.isReplayable() {
			continue
		}
		if p.Span.Stream == last.Stream && p.Span.Last == last.Last && len(periods) > 0 {
			continue // An older base backup reaches as far.
		}
		last = p.Span
		from := slices.MinFunc(last.Readings, func(a, b Reading) int { return a.Time.Compare(b.Time) }).Time
		periods = append(periods, Period{History: last.Stream, From: from, To: p.Time()})
	}
	return periods
}
