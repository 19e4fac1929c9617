// This file describes what the fleet has recorded about a repository as a catalogue of restore points.

package record

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Recorded is what the fleet knows about the restore points of an environment. The host of a restore reads the
// repository itself, and may find more.
type Recorded struct {
	Snapshots, Interims []model.Snapshot // newest first
	Spans               []model.Span     // from old to new
	IsJournal           bool             // whether the spans are those of files
}

// Catalogue returns the points. The record has no origins and no positions, so only their order is true.
func (r Recorded) Catalogue() restorepoint.Catalogue {
	own := restorepoint.Origin{Fleet: "recorded"}
	c := restorepoint.Catalogue{Own: restorepoint.Expectation{Recorded: own}}
	for i, span := range r.Spans {
		from, to := restorepoint.Position(2*i), restorepoint.Position(2*i+1)
		readings := []restorepoint.Reading{{Time: span.From, From: from, To: from}, {Time: span.To, From: to, To: to}}
		c.Points = append(c.Points, restorepoint.Point{
			ID: fmt.Sprint("span ", i, "."), Kind: restorepoint.WAL, Origin: own, Taken: span.From,
			IsJournal: r.IsJournal,
			Span:      restorepoint.Span{Start: from, First: from, Last: to, Readings: readings},
		})
	}
	own.Number = uint64(len(r.Snapshots) + len(r.Interims))
	for s, isInterim := range (model.SnapshotList{Snapshots: r.Snapshots, Interim: r.Interims}).All() {
		p := pointOf(s, isInterim)
		p.Origin = own
		c.Points = append(c.Points, p)
		own.Number--
	}
	return c
}

// pointOf prefers the times of the fleet's clock, which the rollouts use too.
func pointOf(s model.Snapshot, isInterim bool) restorepoint.Point {
	kind := restorepoint.Files
	if s.Dump {
		kind = restorepoint.Dump
	} else if isInterim {
		kind = restorepoint.Interim
	}
	return restorepoint.Point{
		ID: s.ID, Kind: kind, Version: s.Version, Bytes: s.Bytes, IsDiscarded: s.DiscardedBy != "",
		Began: cmp.Or(s.RequestedAt, s.Time), Taken: cmp.Or(s.StoredAt, s.Time),
	}
}

// Describe returns a source of the catalogue as the API shows it.
func (r Recorded) Describe(s restorepoint.Source) model.Snapshot {
	all := slices.Concat(r.Snapshots, r.Interims)
	if i := slices.IndexFunc(all, func(listed model.Snapshot) bool { return listed.ID == s.Point.ID }); i >= 0 {
		return all[i]
	}
	return model.Snapshot{ID: model.Moment{Time: s.Time()}.ID(), Time: s.Time()}
}
