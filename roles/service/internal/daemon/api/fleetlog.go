// This file tells which databases elsewhere are in the log of the fleet's Patroni.

package api

import (
	"context"
	"slices"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// fleetLogOf returns the state of the fleet's log, and the database of an environment in it. The name is "" unless the
// last backup was taken from the fleet's own server.
func (a API) fleetLogOf(ctx context.Context, e *record.Environment) (s pglog.SharedState, name string, err error) {
	if !e.IsExternal() || e.NewestBackup() == nil || a.FleetLog == nil {
		return s, "", nil
	}
	origin, ok := dumps.ParseOrigin(e.LastBackup.Taken.Database)
	if s, err = a.FleetLog.State(ctx); err != nil || !ok || !slices.Contains(s.Systems, origin.System) {
		return s, "", err
	}
	return s, origin.Name, nil
}

// logStatus returns the log as the API shows it, or nil for an environment that can have none.
func (a API) logStatus(ctx context.Context, s record.Snapshot, e *record.Environment) (*model.LogStatus, error) {
	if !e.IsExternal() || e.Settings.Backup == nil {
		return s.LogStatus(e), nil
	}
	state, name, err := a.fleetLogOf(ctx, e)
	var hasID bool
	if err == nil && name != "" {
		owner := dumps.Owner{Environment: e.Name, Fleet: a.View().ClusterID.String()}
		err = a.Store.QueryRow(ctx, "SELECT EXISTS (SELECT"+dumps.OwnedSQL+")", name, owner.Mark()).Scan(&hasID)
	}
	if err != nil || name == "" && e.Settings.External.Disk == "" {
		return nil, err
	}
	status := new(model.LogStatus)
	own := e.LastBackup.In(e.Settings.Backup.Repository).Log // from before env replicate
	for _, span := range own.Spans {
		if s.Now.Sub(span.To) < pglog.Retention {
			status.Spans = append(status.Spans, span.Span)
		}
	}
	switch {
	case len(state.Systems) == 0 && e.NewestBackup() != nil:
		status.Problem = "Patroni does not keep its WAL for the fleet's backup; run: forgeyard fleet apply"
		return status, nil
	case name == "":
		status.Problem = "it begins with the next backup"
		return status, nil
	case !hasID:
		status.Problem = "the database is missing, or lacks the id that its backups write"
	default:
		status.Current, status.SafeUntil, status.Problem = state.Current, state.SafeUntil, state.Problem
	}
	for _, span := range state.Spans {
		if span.From.Before(own.Left) {
			span.From = own.Left
		}
		if !span.To.Before(span.From) { // Right after its base, a period has only one moment.
			status.Spans = append(status.Spans, model.Span{From: span.From, To: span.To})
		}
	}
	return status, nil
}
