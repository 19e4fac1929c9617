// This file deletes the bases and the pieces that no moment of the last days needs.

package pglog

import (
	"context"
	"slices"
	"time"
)

// Retention is how long a moment can be restored.
const Retention = 7 * 24 * time.Hour

// Owner says whose a base is.
type Owner int

// These are the owners of a base.
const (
	// Stranger is another copy of the fleet, such as a rehearsal. Nothing of its history is deleted.
	Stranger Owner = iota
	// Ancestor is the fleet from which this one was recovered. It may still run, so its history is deleted only as a
	// whole, once nothing has been added for the time of the retention.
	Ancestor
	Self
)

// Expiry deletes what only the moments before Cutoff need.
type Expiry struct {
	Store  Store
	Cutoff time.Time
	// Bases has every base of every fleet.
	Bases map[Base]Owner
	// Forget deletes the copies of bases.
	Forget func([]Base) error
}

// cutoffAt returns the time before which no moment is needed. It trusts the clock only as far as the base backup before
// the newest confirms it, so one that is taken with a wrong date expires nothing.
func cutoffAt(now time.Time, taken []time.Time) time.Time {
	if n := len(taken); n > 1 {
		previous := slices.SortedFunc(slices.Values(taken), time.Time.Compare)[n-2]
		if latest := previous.Add(BaseEvery + time.Hour); latest.Before(now) {
			now = latest
		}
	}
	return now.Add(-Retention)
}

// Run deletes the bases first, so that an interruption leaves none without its log.
func (e Expiry) Run(ctx context.Context) error {
	var bases []Base
	var names []string
	for history, err := range e.Store.List(ctx, "", "") {
		if err != nil {
			return err
		}
		s := shelf{store: e.Store, history: history}
		keepFrom, err := e.firstNeeded(ctx, s)
		if err != nil {
			return err
		}
		for b := range e.Bases {
			if b.History == history && b.Start < keepFrom {
				bases = append(bases, b)
			}
		}
		kinds := []kind{labels, pieces}
		if keepFrom == everything {
			kinds = append(kinds, branches)
		}
		for _, k := range kinds {
			expired, err := s.list(ctx, k, 0, func(o object) bool { return o.end > keepFrom })
			if err != nil {
				return err
			}
			for _, o := range expired {
				names = append(names, s.path(k, o))
			}
		}
	}
	if len(bases) > 0 {
		if err := e.Forget(bases); err != nil {
			return err
		}
	}
	return e.Store.Delete(ctx, names)
}

// everything is a position beyond any log.
const everything = ^Position(0)

// firstNeeded returns the position from which a history must stay.
func (e Expiry) firstNeeded(ctx context.Context, s shelf) (Position, error) {
	owner := Self
	var starts []Position
	for b, of := range e.Bases {
		if b.History == s.history {
			owner, starts = min(owner, of), append(starts, b.Start)
		}
	}
	if owner == Stranger {
		return 0, nil
	}
	all, err := s.list(ctx, labels, 0, nil)
	if err != nil {
		return 0, err
	}
	var needed Position
	isRecent, hasTime := false, len(all) > 0 // The first pieces of a history may lack a time.
	// A clock may have been wrong. So an old date that follows a recent one does not count, nor does a date far ahead.
	followsRecent := false
	for _, label := range all {
		if label.time.After(e.Cutoff) {
			isRecent, followsRecent = true, followsRecent || label.time.Sub(e.Cutoff) < 2*Retention
		} else if slices.Contains(starts, label.start) && !followsRecent {
			needed = label.start
		}
	}
	if !isRecent {
		_, err = s.list(ctx, pieces, needed, func(o object) bool {
			isRecent, hasTime = o.time.After(e.Cutoff), hasTime || o.time.Unix() > 0
			return isRecent
		})
	}
	switch {
	case err != nil:
		return 0, err
	case !isRecent && hasTime:
		return everything, nil
	case owner == Ancestor:
		return 0, nil
	}
	return needed, nil
}
