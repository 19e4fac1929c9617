// This file serves the catalogue of an environment's backups, and the plan of a restore.

package api

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const snapshotsSQL = `SELECT coalesce(snapshots, '[]') FROM forge.environments WHERE name = $1`

// recorded returns the restore points that the fleet knows, and the state of the WAL, which may be nil.
func (a API) recorded(ctx context.Context, p place) (r record.Recorded, wal *model.LogStatus, err error) {
	r.Snapshots = []model.Snapshot{}
	if p.NewestBackup() == nil {
		return r, nil, nil
	}
	err = a.Store.Batch(ctx, func(b *pgx.Batch) { query.Row(b, &r.Snapshots, snapshotsSQL, p.Name) })
	if err != nil {
		return r, nil, err
	}
	last := p.LastBackup
	for i, s := range r.Snapshots {
		if s.ID == last.Taken.ID { // restic 0.14 lists no sizes.
			r.Snapshots[i].Bytes = last.Taken.Bytes
		}
	}
	if r.Interims = last.Interims; len(r.Interims) == 0 && last.Interim.ID != "" {
		r.Interims = []model.Snapshot{last.Interim}
	}
	if wal, err = a.logStatus(ctx, p.Snapshot, p.Environment); wal != nil {
		r.Spans, r.IsJournal = wal.Spans, wal.Journal
	}
	return r, wal, err
}

func (a API) snapshots(_ http.ResponseWriter, r *http.Request) (int, model.SnapshotList, error) {
	p, err := a.find(r.Context(), nameOf(r))
	if err == nil && p.Settings.Backup == nil {
		err = errNoBackup(p.Name)
	}
	if err != nil {
		return 0, model.SnapshotList{}, err
	}
	known, _, err := a.recorded(r.Context(), p)
	list := model.SnapshotList{
		Meta: meta("SnapshotList"), Snapshots: known.Snapshots, Interim: known.Interims, Spans: known.Spans,
	}
	if p.NewestBackup() != nil {
		list.Older = p.LastBackup.Older
	}
	return http.StatusOK, list, err
}

// wantsLatestWrites reports whether a restore that names no snapshot takes what has followed the last backup. It does
// so unless the target has working data, to which that would only bring back the present state.
func (p place) wantsLatestWrites(t record.Restore) bool {
	if t.Action != model.Restore || t.Snapshot != "" || t.Of != p.Name {
		return false
	}
	isBroken := p.Serves() && p.KeepsLog() && !p.HasJournal() && !p.Reports[t.To].Healthy && !p.LogReport().Current
	return !p.backsUpOn(t.To) || isBroken
}

func (a API) planRestore(_ http.ResponseWriter, r *http.Request) (int, model.RestorePlan, error) {
	ctx, asked := r.Context(), r.URL.Query()
	in := model.RestoreRequest{Snapshot: asked.Get("snapshot"), To: asked.Get("to"), From: asked.Get("from")}
	if err := in.Validate(); err != nil {
		return 0, model.RestorePlan{}, err
	}
	if in.Snapshot == "latest" {
		in.Snapshot = ""
	}
	p, err := a.find(ctx, nameOf(r))
	if err != nil {
		return 0, model.RestorePlan{}, err
	}
	source, err := a.backupSource(ctx, p, in.From)
	if err == nil {
		err = a.checkMoment(ctx, source, in.Snapshot)
	}
	if err != nil {
		return 0, model.RestorePlan{}, err
	}
	known, wal, err := a.recorded(ctx, source)
	if err != nil {
		return 0, model.RestorePlan{}, err
	}
	t := record.Restore{Action: model.Restore, To: cmp.Or(in.To, p.Home.Host), Of: source.Name, Snapshot: in.Snapshot}
	target := wire.Restore{Snapshot: t.Snapshot, Newest: !p.IsExternal() && p.wantsLatestWrites(t)}.Target()
	plan := source.planFromRecord(known, wal, target)
	plan.Meta, plan.Environment, plan.From = meta("RestorePlan"), p.Name, source.Name
	return http.StatusOK, plan, nil
}

// planFromRecord makes the choice that the host will make, from what the fleet has recorded.
func (p place) planFromRecord(
	known record.Recorded, wal *model.LogStatus, target restorepoint.Target,
) (plan model.RestorePlan) {
	// The host waits for the last seconds. One that has lost its data no longer knows how far it has stored the WAL.
	if last := len(known.Spans) - 1; last >= 0 && wal.IsLost && target.Want == restorepoint.WantNewest {
		known.Spans = slices.Clone(known.Spans)
		if at := p.LastBackup.At; at.After(known.Spans[last].To) {
			known.Spans[last].To = at
		}
	} else if last >= 0 && wal.Current {
		known.Spans = slices.Clone(known.Spans)
		if known.Spans[last].To = p.Now; target.Moment.Time.After(p.Now) {
			known.Spans[last].To = target.Moment.Time
		}
	}
	catalogue := known.Catalogue()
	if last := p.LastBackup; last.Shrunk != "" {
		catalogue = catalogue.Doubting(last.Taken.ID, errors.New(last.Shrunk))
	}
	switch chosen, err := restorepoint.Choose(catalogue, target); {
	case target.Want == restorepoint.WantPosition: // The record has no positions.
		plan.Source, plan.IsMoment = &model.Snapshot{ID: target.Moment.ID(), Time: target.Moment.Time}, true
	case err != nil:
		plan.Warning = "by the fleet's record, " + err.Error()
	default:
		plan.Source, plan.IsMoment = new(known.Describe(chosen.Source)), chosen.Point.Kind == restorepoint.WAL
		plan.Warning = chosen.Warning()
		for _, s := range chosen.Fallbacks {
			plan.Fallbacks = append(plan.Fallbacks, known.Describe(s))
		}
		if chosen.Unlogged.ID != "" && len(wal.Unlogged) > 0 {
			plan.UnloggedFrom = new(known.Describe(restorepoint.Source{Point: chosen.Unlogged}))
		}
	}
	if wal != nil && (plan.IsMoment || target.IsMoment()) {
		plan.Unlogged = wal.Unlogged
	}
	return plan
}
