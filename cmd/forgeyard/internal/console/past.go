// This file finds the ways to read the earlier and the discarded data of an environment.

package console

import (
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// HasMoments reports whether the store can be restored to any moment.
func (s dataStore) HasMoments() bool { return len(s.spans()) > 0 }

// HasWAL reports whether its commits can be searched.
func (s dataStore) HasWAL() bool { return s.HasMoments() && !s.Data.Backup.Log.Journal }

func (s dataStore) spans() []model.Span {
	if s.Data == nil || s.Data.Backup == nil || s.Data.Backup.Log == nil {
		return nil
	}
	return s.Data.Backup.Log.Spans
}

// Past returns the arguments of env restore that choose an example of an earlier state, or "" if there is none.
func (s dataStore) Past() string {
	if spans := s.spans(); len(spans) > 0 {
		last := spans[len(spans)-1]
		// The example rests, so that the command can be selected while the page refreshes.
		at := last.To.Truncate(10 * time.Minute)
		if first := last.From.Add(time.Second).Truncate(time.Second); at.Before(first) {
			at = first
		}
		return "--at " + at.UTC().Format(time.RFC3339)
	}
	if i := slices.IndexFunc(s.Snapshots, func(r snapshotRow) bool { return r.DiscardedBy == "" }); i >= 0 {
		return s.Snapshots[i].ID
	}
	return ""
}

// findCopy chooses the environment into which the store's past can be restored.
func (s *dataStore) findCopy(all []model.Environment) {
	s.Copy = s.Settings.Project() + "/staging"
	if s.Copy == s.Name {
		s.Copy += "-copy"
	}
	isCopy := func(e model.Environment) bool { return e.Settings.CopyOf == s.Name }
	i := slices.IndexFunc(all, func(e model.Environment) bool { return e.Name == s.Copy && isCopy(e) })
	if i < 0 {
		i = slices.IndexFunc(all, isCopy)
	}
	if i >= 0 {
		s.Copy, s.HasCopy = all[i].Name, true
	} else if slices.ContainsFunc(all, func(e model.Environment) bool { return e.Name == s.Copy }) {
		s.Copy = "COPY" // That environment has data of its own, which the command must not replace.
	}
}

// listDiscarded lists the discarded data that can still be restored, newest first. It is in a snapshot, or in a
// moment of the WAL that only an undo or the last restore names.
func (s *dataStore) listDiscarded(named []model.Discarded, now time.Time) {
	for _, row := range s.Snapshots {
		if row.DiscardedBy != "" {
			s.Discarded = append(s.Discarded, row.Snapshot)
		}
	}
	if s.Data.Discarded != nil {
		named = append(slices.Clip(named), *s.Data.Discarded)
	}
	for _, d := range named {
		m, isMoment := model.ParseMoment(d.Snapshot)
		if isMoment && d.Environment == s.Name && now.Sub(m.Time) < discardedKept {
			s.Discarded = append(s.Discarded, model.Snapshot{ID: d.Snapshot, Time: m.Time})
		}
	}
	slices.SortFunc(s.Discarded, func(a, b model.Snapshot) int { return b.Time.Compare(a.Time) })
	s.Discarded = slices.CompactFunc(s.Discarded, func(a, b model.Snapshot) bool { return a.ID == b.ID })
}

// discardedKept is how long the WAL keeps discarded writes.
const discardedKept = 7 * 24 * time.Hour
