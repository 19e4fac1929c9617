// This file makes the plan for a target.

package restorepoint

import (
	"errors"
	"fmt"
	"slices"
	"time"
)

// maxFallbacks limits the fallbacks that a plan lists.
const maxFallbacks = 3

var errAssumedDamaged = errors.New("a newer source is damaged")

// Choose plans the restore of a target.
func Choose(c Catalogue, t Target) (Plan, error) {
	source, err := c.choose(t)
	if err != nil {
		return Plan{}, err
	}
	plan := Plan{Source: source, Descent: c.descentOf(source)}
	if t.Want == WantNewest && source.Point.Kind == WAL {
		plan.Unlogged = c.lastDumpOf(source.Point.Origin)
	}
	for t.Want != WantSnapshot && len(plan.Fallbacks) < maxFallbacks {
		c = c.Doubting(source.Point.ID, errAssumedDamaged)
		next, err := c.choose(t)
		if err != nil || next.Point.Doubt != nil {
			break
		}
		source, plan.Fallbacks = next, append(plan.Fallbacks, next)
	}
	return plan, nil
}

func (c Catalogue) choose(t Target) (Source, error) {
	switch t.Want {
	case WantSnapshot:
		return c.named(t.Snapshot)
	case WantPosition:
		return c.atPosition(t.Moment)
	case WantBeforeMigration:
		return c.beforeMigration(t.Moment.Time)
	case WantTime:
		own, err := c.LineageOfTimes()
		if err != nil {
			return Source{}, err
		}
		return c.atTimeOrLoss(c.pointsOf(own), t.Moment.Time)
	}
	if c.Unreadable != nil {
		return Source{}, fmt.Errorf("a snapshot cannot be read, and it may be the newest (%w)", c.Unreadable)
	}
	l, err := c.ownLineage()
	if err != nil {
		return Source{}, err
	}
	if t.Want == WantNewest {
		return c.newestOf(l)
	}
	backup, refusal := c.lastBackupOf(l, c.pointsOf(l.Origin))
	if refusal != nil && backup.ID != "" {
		return Source{}, Doubted{backup, refusal}
	}
	return Source{Point: backup}, refusal
}

func (c Catalogue) named(id string) (Source, error) {
	if p, found := c.Find(id); found {
		return Source{Point: p}, nil
	}
	if c.Unreadable != nil {
		return Source{}, fmt.Errorf("%s is not among the snapshots that can be read (%w)", id, c.Unreadable)
	}
	return Source{}, ErrUnknownSnapshot
}

// lastBackupOf returns the newest complete snapshot among the points of a lineage. If that must be named, it also
// returns why.
func (c Catalogue) lastBackupOf(l lineage, points []Point) (newest Point, refusal error) {
	complete := matching(points, Point.isComplete)
	if len(complete) == 0 {
		return newest, ErrNoSnapshot
	}
	newest = complete[0]
	if c.hasUnnumberedLast() {
		newest = slices.MaxFunc(complete, func(a, b Point) int { return a.Taken.Compare(b.Taken) })
	}
	last, hasLast := c.Find(c.Own.Last)
	knowsLast := c.Own.Last != "" && !c.Own.Restored
	// The host of an unrecorded snapshot may have died before it could mark that as incomplete.
	isUnrecorded := newest.ID != last.ID && !newest.IsMove && newest.Origin.Fleet != ""
	switch {
	case knowsLast && !hasLast:
		missing := Point{Taken: c.Own.LastTime, Origin: c.Own.Recorded}
		return missing, fmt.Errorf("the latest backup, %s, is missing from the repository", c.Own.Last)
	case newest.IsUnsound:
		return newest, errUnsound(newest, complete)
	case knowsLast && l.isRecorded && isUnrecorded:
		return newest, fmt.Errorf("the newest snapshot, %s, is from a backup that did not finish, so files may be "+
			"missing; the last backup that finished is %s", newest.ShortID(), last.ShortID())
	}
	return newest, newest.Doubt
}

func errUnsound(newest Point, all []Point) error {
	lastSound := "no earlier one is known to be sound"
	if i := slices.IndexFunc(all, func(p Point) bool { return !p.IsUnsound }); i >= 0 {
		lastSound = "the last sound one is " + Source{Point: all[i]}.String()
	}
	return fmt.Errorf("the newest snapshot, %s, has an SQLite database that may be damaged; %s",
		newest.ShortID(), lastSound)
}

// lastDumpOf returns the newest dump of a lineage that has its present data, or a zero point.
func (c Catalogue) lastDumpOf(o Origin) Point {
	points, _ := c.sinceSwitch(o)
	if i := slices.IndexFunc(points, func(p Point) bool { return p.Kind == Dump }); i >= 0 {
		return points[i]
	}
	return Point{}
}

// sinceSwitch returns the points of a lineage without those whose data its last switch has discarded. It also returns
// that switch, or nil.
func (c Catalogue) sinceSwitch(o Origin) (points []Point, last *Switch) {
	for _, s := range c.Switches {
		if o.Owns(s.Origin) && (last == nil || s.Origin.Compare(last.Origin) > 0) {
			last = &s
		}
	}
	return slices.DeleteFunc(c.pointsOf(o), func(p Point) bool {
		return last != nil && p.Origin.Compare(last.Origin) < 0 && !last.wasReverted(p)
	}), last
}

// newestOf returns the source with the last writes of a lineage.
func (c Catalogue) newestOf(l lineage) (Source, error) {
	points, switched := c.sinceSwitch(l.Origin)
	snapshot, refusal := c.lastBackupOf(l, points)
	if interim, found := lastInterimAfter(snapshot, points); found && (refusal == nil || snapshot.ID == "") {
		snapshot, refusal = interim, interim.Doubt
	}
	hasSnapshot := !errors.Is(refusal, ErrNoSnapshot)
	i := slices.IndexFunc(points, Point.isReplayable)
	switch {
	case i < 0 && !hasSnapshot && switched != nil:
		source, err := c.choose(Named(switched.Source))
		source.Loss = fmt.Errorf("nothing was backed up since the restore of %s", stamp(switched.Time))
		return source, err
	case i < 0:
		return Source{Point: snapshot, Loss: lossOf(snapshot, points)}, refusal
	}
	span := points[i]
	replay := Source{Point: span, Stop: stopAtEnd(span), Loss: lossOf(span, points)}
	if !hasSnapshot {
		return replay, nil
	}
	switch order := compareWithWAL(snapshot, span); {
	case order == walIsNewer, refusal != nil && order == walIsIdle:
		return replay, nil
	case order == unordered:
		if replay.Loss == nil {
			replay.Loss = uncertain{snapshot}
		}
		return replay, nil
	case refusal != nil:
		return Source{}, fmt.Errorf("%w; the WAL ends before it, with %s", refusal, replay)
	case order == walHasStalled && replay.Loss == nil:
		return Source{Point: snapshot, Loss: fmt.Errorf("the stored WAL ends at %s", stamp(span.Time()))}, nil
	}
	return Source{Point: snapshot, Loss: lossOf(snapshot, points)}, nil
}

// lastInterimAfter returns the newest sound interim snapshot that has followed a snapshot, which may be zero.
func lastInterimAfter(snapshot Point, points []Point) (_ Point, found bool) {
	for _, p := range points {
		if p.Kind == Interim && !p.IsUnsound && p.Origin.Compare(snapshot.Origin) > 0 {
			return p, true
		}
	}
	return Point{}, false
}

// order says how a snapshot relates to the end of a WAL.
type order int

const (
	walIsNewer    order = iota
	unordered           // the clocks cannot tell
	walIsIdle           // the snapshot is newer, but the server had nothing to store meanwhile or was stopped
	walHasStalled       // the snapshot has writes that the WAL lacks
)

func compareWithWAL(snapshot, span Point) order {
	lead := snapshot.Time().Sub(span.Time())
	wasRunning := slices.ContainsFunc(span.Span.Readings, func(r Reading) bool {
		return !r.Time.Before(snapshot.Time())
	})
	switch {
	case span.Origin.Compare(snapshot.Origin) > 0:
		return walIsNewer
	case span.Origin.compareLineage(snapshot.Origin) < 0:
		return walHasStalled
	case lead <= 0:
		return walIsNewer
	case wasRunning, snapshot.isUndated() && lead <= idleWAL:
		return unordered
	case span.Span.Gap == nil && (lead <= idleWAL || snapshot.Kind == Files):
		return walIsIdle
	}
	return walHasStalled
}

// lossOf returns why the newest WAL of a lineage has writes that a point lacks, or nil.
func lossOf(chosen Point, points []Point) error {
	i := slices.IndexFunc(points, func(p Point) bool { return p.Kind == WAL })
	if i < 0 {
		return nil
	}
	newest := points[i]
	isAsFar := chosen.Span.Stream == newest.Span.Stream && chosen.Span.Last >= newest.Span.Last
	switch {
	case chosen.Span.Gap != nil:
		return chosen.Span.Gap
	case isAsFar, chosen.Origin.compareLineage(newest.Origin) > 0:
		return nil
	case newest.Doubt != nil:
		return newest.Doubt
	}
	return newest.Span.Gap
}

// beforeMigration prefers the WAL. It takes nothing from before an earlier restore, because that would bring back what
// the team has discarded.
func (c Catalogue) beforeMigration(began time.Time) (Source, error) {
	var restored Switch
	for _, s := range c.Switches {
		if s.Time.Before(began) && s.Time.After(restored.Time) {
			restored = s
		}
	}
	points := matching(c.Points, func(p Point) bool {
		return !p.IsDiscarded && p.Time().After(restored.Time) || p.Kind != WAL && p.Is(restored.Source)
	})
	// The margin covers the difference between the clocks of the fleet and of the database.
	if source, err := inWAL(points, began.Add(-time.Second).Truncate(time.Second)); err == nil {
		return source, nil
	}
	if i := slices.IndexFunc(points, func(p Point) bool { return p.Kind != WAL && p.Taken.Before(began) }); i >= 0 {
		return Source{Point: points[i]}, nil
	}
	return Source{}, ErrNoSnapshot
}
