// This file decides which lineage of a catalogue is the fleet's own, and finds the lineages that compete with it.

package restorepoint

import (
	"fmt"
	"slices"
	"time"
)

// clockSkew is by how much the clocks of two machines may differ.
const clockSkew = time.Minute

// lineage is the line of backups from which a restore chooses.
type lineage struct {
	Origin
	// isRecorded is false if the fleet has no backup of its own, and has adopted the only lineage that there is.
	isRecorded bool
}

// pointsOf returns the points of a lineage and of its ancestors, newest first. It leaves out discarded data.
func (c Catalogue) pointsOf(o Origin) []Point {
	return matching(c.Points, func(p Point) bool { return !p.IsDiscarded && o.Owns(p.Origin) })
}

// recorded returns the lineage that the fleet's database names. It is zero if that names none.
func (c Catalogue) recorded() Origin {
	last, _ := c.Find(c.Own.Last)
	switch {
	case c.Own.Recorded.Fleet != "":
		return c.Own.Recorded
	case last.Origin.Fleet != "":
		return last.Origin
	case !c.Own.Restored:
		return c.Own.Origin
	}
	return Origin{}
}

// ownLineage returns [ErrForked] if a person must choose.
func (c Catalogue) ownLineage() (lineage, error) {
	c.Points = matching(c.Points, func(p Point) bool { return !p.IsDiscarded })
	if len(c.Points) == 0 {
		return lineage{}, ErrNoSnapshot
	}
	recorded := c.recorded()
	own := c.pointsOf(recorded)
	if c.hasUnnumberedLast() {
		return lineage{recorded, true}, nil
	}
	if len(own) == 0 || own[0].Origin.Fleet == "" {
		return c.adoptLineage(recorded)
	}
	rivals := c.rivals(recorded)
	if c.Own.Restored {
		rivals = append(rivals, c.survivingAncestors(recorded, rivals)...)
	} else {
		// A database that was not restored identifies the fleet's lineage, so others are ignored. The exception is data
		// that moved during the upgrade to feature version 8, whose newest snapshot may be in another lineage.
		rivals = matching(rivals, func(p Point) bool {
			isUpgrade := p.Origin.History == 0 || recorded.History == 0
			isLater := p.Origin.Generation == c.Own.Origin.Generation && p.Origin.Number > own[0].Origin.Number
			return isUpgrade && isLater
		})
	}
	if len(rivals) > 0 {
		return lineage{}, fmt.Errorf(
			"%w: the backup history recorded in this fleet's database ends with %s, but the repository's other "+
				"snapshots end with %s", ErrForked, c.describeEnds(own[:1]), c.describeEnds(rivals))
	}
	return lineage{recorded, true}, nil
}

// LineageOfTimes returns the lineage that a person means who names a time. That is the recorded one, even if another
// competes with it.
func (c Catalogue) LineageOfTimes() (Origin, error) {
	own, err := c.ownLineage()
	if err != nil && c.Own.Recorded.Fleet != "" {
		return c.Own.Recorded, nil
	}
	return own.Origin, err
}

// hasUnnumberedLast reports whether the last backup of a running fleet is from before feature version 7.
func (c Catalogue) hasUnnumberedLast() bool {
	last, found := c.Find(c.Own.Last)
	return found && last.Origin.Fleet == "" && !c.Own.Restored
}

// adoptLineage chooses among the lineages of a repository that has no backup of the recorded one, which may be zero.
func (c Catalogue) adoptLineage(recorded Origin) (lineage, error) {
	now, candidates, isByCopy := c.Own.Origin, c.heads(), false
	// A restored copy of the fleet has its id too, and nothing tells whether that copy is an ancestor.
	ofThisFleet := matching(c.Points, func(p Point) bool { return now.Fleet != "" && p.Origin.Fleet == now.Fleet })
	if len(ofThisFleet) > 0 {
		candidates = lastOfEachLineage(ofThisFleet)
		newest := candidates[0].Origin
		isByCopy = recorded.Fleet != "" || newest.Generation >= now.Generation || len(newest.After) > 0
	}
	if len(candidates) == 1 {
		candidates = append(candidates, c.survivingAncestors(candidates[0].Origin, nil)...)
	}
	if len(candidates) != 1 || isByCopy {
		return lineage{}, fmt.Errorf("%w: the newest snapshot of each backup history is %s",
			ErrForked, c.describeEnds(candidates))
	}
	return lineage{Origin: candidates[0].Origin}, nil
}

// describeEnds names the newest data of the lineage of each point.
func (c Catalogue) describeEnds(heads []Point) string {
	var ends []Source
	for _, head := range heads {
		end, err := c.newestOf(lineage{Origin: head.Origin})
		if err != nil {
			end = Source{Point: head, Stop: stopAtEnd(head)}
		}
		ends = append(ends, end)
	}
	return describeAll(ends, " and ")
}

func lastOfEachLineage(all []Point) (last []Point) {
	for _, p := range slices.SortedStableFunc(slices.Values(all), newestFirst) {
		if !slices.ContainsFunc(last, func(newer Point) bool { return newer.Origin.SharesLineage(p.Origin) }) {
			last = append(last, p)
		}
	}
	return last
}

// heads returns the newest point of each lineage that no other supersedes.
func (c Catalogue) heads() []Point {
	last := lastOfEachLineage(c.Points)
	return matching(last, func(p Point) bool {
		return !slices.ContainsFunc(last, func(other Point) bool { return other.Origin.supersedes(p.Origin) })
	})
}

// rivals returns the newest point of each lineage of the fleet that has diverged from o's, unless o supersedes it.
func (c Catalogue) rivals(o Origin) []Point {
	return matching(c.heads(), func(p Point) bool {
		return p.Origin.Fleet == o.Fleet && !o.Owns(p.Origin) && !o.supersedes(p.Origin)
	})
}

// survivingAncestors returns a point of each ancestor of o whose server has stored WAL since the branch. The lineage
// of o was then a rehearsal, or the lost server has run again. It leaves out the lineages of the known rivals.
func (c Catalogue) survivingAncestors(o Origin, known []Point) (survivors []Point) {
	own := c.pointsOf(o)
	for _, descendant := range own {
		span, found := newestSpan(own, func(p Point) bool { return descendant.Origin.After.include(p.Origin.Place()) })
		isOfSpan := func(p Point) bool { return p.Origin.SharesLineage(span.Origin) }
		isSettled := o.Overrules.include(span.Origin.Place()) || slices.ContainsFunc(known, isOfSpan)
		if found && !isSettled && span.hasOutlived(descendant) && !slices.ContainsFunc(survivors, isOfSpan) {
			survivors = append(survivors, span)
		}
	}
	return survivors
}

// newestSpan returns the first of some points that has WAL and meets a condition.
func newestSpan(points []Point, condition func(Point) bool) (_ Point, found bool) {
	for _, p := range points {
		if !p.Span.StoredUntil.IsZero() && condition(p) {
			return p, true
		}
	}
	return Point{}, false
}

// hasOutlived reports whether the WAL of a span has continued after the lineage of another point branched off.
func (p Point) hasOutlived(descendant Point) bool {
	if branched := descendant.Origin.Branched; !branched.IsZero() {
		return !p.Span.StoredUntil.Equal(branched) // The clock may have been stepped back since.
	}
	return p.Span.StoredUntil.After(descendant.Taken.Add(clockSkew))
}

// descentOf returns the newest place from which the data of a source descends, with the end of its WAL as it is now.
func (c Catalogue) descentOf(s Source) Origin {
	descent := s.Point.Origin
	isEndOfWAL := s.Point.Kind == WAL && s.Stop.After == s.Point.Span.Last // It has the writes of every snapshot.
	for _, p := range c.Points {
		if isEndOfWAL && p.Origin.SharesLineage(descent) {
			descent.Number = max(descent.Number, p.Origin.Number)
		}
	}
	span, _ := newestSpan(c.pointsOf(descent), func(Point) bool { return true })
	descent.Branched = span.Span.StoredUntil
	return descent
}

// Fork describes lineages of a fleet that have both taken backups since they parted. It is zero if there are none.
type Fork struct {
	Description string `json:"description,omitempty"`
	// Heads has the newest place of each competing lineage. Adding them to Origin.Overrules resolves the fork.
	Heads Places `json:"heads,omitempty"`
}

// ForkOf describes the lineages that have diverged from that of o, such as a rehearsal's.
func (c Catalogue) ForkOf(o Origin) (f Fork) {
	var ends []Source
	for _, p := range c.rivals(o) {
		f.Heads = f.Heads.With(p.Origin.Place())
		ends = append(ends, Source{Point: Point{ID: p.ID, Taken: p.Taken, Origin: p.Origin}})
	}
	if len(ends) > 0 {
		f.Description = "the repository also has snapshots from another copy of this fleet, such as a rehearsal or a " +
			"lost server, up to " + describeAll(ends, " and ")
	}
	return f
}
