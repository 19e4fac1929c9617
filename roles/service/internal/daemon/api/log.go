// This file refuses moments that no log can restore, and exports the metrics of the log.

package api

import (
	"context"
	"errors"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// checkMoment returns an error if an id names a moment that the source cannot have. The host checks the log itself.
func (a API) checkMoment(ctx context.Context, source place, id string) error {
	m, isMoment := model.ParseMoment(id)
	if !isMoment {
		return nil
	}
	if m.Time.After(source.Now.Add(pglog.MaxLoss)) {
		return model.ErrInvalid.Because("the moment %s has not come yet", id).Hinted("check its date and its time zone")
	}
	_, database, err := a.fleetLogOf(ctx, source.Environment)
	if err != nil {
		return err
	}
	wasServer := source.IsExternal() && slices.ContainsFunc(source.LastBackup.Log.Spans,
		func(s wire.LogSpan) bool { return !m.Time.Before(s.From) }) && m.Time.Before(source.LastBackup.Log.Left)
	hasNeverRun := source.Served == nil && !source.IsExternal() && source.Settings.Backup.TakesLog()
	if source.MayKeepLog() || hasNeverRun || database != "" || wasServer {
		return nil
	}
	if hasOnlyFiles := source.Served != nil && !source.Served.Revision.Service.Backup.Loads(); hasOnlyFiles {
		return nil
	}
	known, _, err := a.recorded(ctx, source)
	if err != nil {
		return err
	}
	advice := "name a snapshot in place of the moment"
	_, err = restorepoint.Choose(known.Catalogue(), restorepoint.At(m.Time))
	unreachable, _ := errors.AsType[restorepoint.Unreachable](err)
	for _, s := range unreachable.Nearest {
		side := "; the last before it is "
		if s.Time().After(m.Time) {
			side = "; the first after it is "
		}
		advice += side + known.Describe(s).Summary()
	}
	cause := "only backup: postgres with an s3: repository stores one"
	if source.IsExternal() {
		cause = "its last backup was not of the fleet's Patroni, and another server's WAL is its provider's"
	}
	return model.ErrState.Because("%s has no WAL that could restore a moment, because %s", source.Name, cause).
		Hinted("%s", advice)
}

var (
	logSafeMetric = prometheus.NewDesc("forgeyard_service_log_safe_timestamp_seconds",
		"Up to when the bucket has every commit of a PostgreSQL, or 0; only on the coordinator.",
		[]string{"environment"}, nil)
	logOldestMetric = prometheus.NewDesc("forgeyard_service_log_oldest_timestamp_seconds",
		"The first moment of a PostgreSQL that can be restored; only on the coordinator.",
		[]string{"environment"}, nil)
)

func (a API) collectLogs(ctx context.Context, s record.Snapshot, out chan<- prometheus.Metric) {
	for _, e := range s.Environments {
		if !e.KeepsLog() && (!e.IsExternal() || e.Deleted) {
			continue
		}
		status, err := a.logStatus(ctx, s, e)
		if err != nil || status == nil {
			continue
		}
		safe := float64(max(0, status.SafeUntil.Unix()))
		out <- prometheus.MustNewConstMetric(logSafeMetric, prometheus.GaugeValue, safe, e.Name)
		if len(status.Spans) > 0 {
			oldest := float64(status.Spans[0].From.Unix())
			out <- prometheus.MustNewConstMetric(logOldestMetric, prometheus.GaugeValue, oldest, e.Name)
		}
	}
}
