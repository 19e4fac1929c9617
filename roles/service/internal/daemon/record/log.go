// This file defines what the database records about the continuous backup of a PostgreSQL.

package record

import (
	"cmp"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Log is the part of LastBackup that describes the log.
type Log struct {
	Spans    []wire.LogSpan `json:"spans,omitempty"` // as they were after the last base
	Unlogged []string       `json:"unlogged,omitempty"`
	Settings string         `json:"settings,omitempty"` // the last wire.LogResult.Settings
	// Point is the last restore point, and PointAt the time at which it was requested.
	Point   model.Snapshot `json:"point,omitzero"`
	PointAt time.Time      `json:"point_at,omitzero"`
	// Left is the time of the first backup that was taken elsewhere. The log of Spans has ended before it.
	Left time.Time `json:"left,omitzero"`
	// Answered is the last wire.LogReport.BaseDue for which a task was requested.
	Answered time.Time `json:"answered,omitzero"`
}

// After returns l updated with the result of a task that was requested at the given time.
func (l Log) After(r wire.LogResult, requested time.Time) Log {
	l.Unlogged, l.Settings = r.Unlogged, cmp.Or(r.Settings, l.Settings)
	if r.Spans != nil {
		l.Spans = r.Spans
	}
	if r.Point.ID != "" {
		l.Point, l.PointAt = r.Point, requested
	}
	return l
}

// Histories returns the ids of the histories that have had a base.
func (l Log) Histories() (ids []string) {
	for _, s := range l.Spans {
		ids = append(ids, s.History)
	}
	return slices.Compact(ids)
}

// BaseDueSQL is a condition on forge.environments that holds while a host asks for a base.
const BaseDueSQL = `name IN (SELECT environment FROM forge.host_reports WHERE report->'stored_log' ? 'base_due')`

// isPostgres reports whether the environment backs up a PostgreSQL of its own.
func (e *Environment) isPostgres() bool {
	isBackedUp := e.Settings.Backup != nil && !e.Deleted && e.Served != nil
	return isBackedUp && !e.IsExternal() && e.Served.Revision.Service.HasLog()
}

// HasJournal reports whether the environment backs up a service whose log would be the journal of its files.
func (e *Environment) HasJournal() bool {
	isBackedUp := e.Settings.Backup != nil && !e.Deleted && e.Served != nil
	return isBackedUp && !e.IsExternal() && e.Served.Revision.Service.HasJournal()
}

// MayKeepLog reports whether the environment's service and repository allow a log.
func (e *Environment) MayKeepLog() bool {
	return (e.isPostgres() || e.HasJournal()) && e.Settings.Backup.TakesLog()
}

// LacksBucket reports whether only its repository keeps the environment from having a log.
func (e *Environment) LacksBucket() bool { return e.isPostgres() && !e.MayKeepLog() }

// KeepsLog reports whether the home has been ordered to store the log.
func (e *Environment) KeepsLog() bool {
	return e.MayKeepLog() && e.Orders[e.Home.Host].Wanted.Log == e.Settings.Backup.Repository
}

// LogReport returns the home's report of the log. It is zero if that is not of the present order's generation.
func (e *Environment) LogReport() wire.LogReport {
	r := e.Reports[e.Home.Host]
	if !e.KeepsLog() || r.StoredLog == nil || r.Stamp.Generation != e.Orders[e.Home.Host].Generation {
		return wire.LogReport{}
	}
	return *r.StoredLog
}

// TakesPoints reports whether a restore point may replace the backup before a migration. Any doubt about the
// repository calls for a dump, which depends on nothing that was stored earlier.
func (e *Environment) TakesPoints() bool {
	if !e.Serves() || !e.LogReport().Current || e.NewestBackup() == nil {
		return false
	}
	return e.LastBackup.Problem(e.Name) == "" && e.Drills().Failure == ""
}

// NewestRestorable returns the later of the last backup and the last restore point, and when it was requested.
// The id is "" if there is neither.
func (e *Environment) NewestRestorable() (id string, requested time.Time) {
	if e.NewestBackup() == nil {
		return "", requested
	}
	if log := e.LastBackup.Log; log.PointAt.After(e.LastBackup.At) {
		return log.Point.ID, log.PointAt
	}
	return e.LastBackup.Taken.ID, e.LastBackup.At
}

// LogStatus returns the log as the API shows it, or nil for a service that is no PostgreSQL and has no journal. Its
// environment must have a backup.
func (s Snapshot) LogStatus(e *Environment) *model.LogStatus {
	if !e.isPostgres() && !e.KeepsLog() {
		if !e.IsExternal() && !e.Deleted && e.Served != nil && e.Served.Revision.Service.ResemblesPostgres() {
			return &model.LogStatus{Problem: "it needs an image with the line backup: postgres in service.yaml"}
		}
		return nil
	}
	recorded, report, home := e.LastBackup.In(e.Settings.Backup.Repository).Log, e.LogReport(), s.Host(e.Home.Host)
	status := &model.LogStatus{Current: report.Current && home.Present, Unlogged: recorded.Unlogged}
	status.Journal, status.Delays, status.DayBytes = e.HasJournal(), report.Delays, report.DayBytes
	if report.Unlogged != nil {
		status.Unlogged = report.Unlogged
	}
	status.SafeUntil, status.IsLost = report.SafeUntil, e.Reports[home.Name].Refusal != ""
	if report.Current && home.LastSeen != nil {
		status.SafeUntil = home.LastSeen.Add(-wire.MaxLogLoss).Truncate(time.Second)
	}
	var periods []restorepoint.Period
	for i, span := range recorded.Spans {
		// A WAL that is current without a history continues a restore, and has no span until its first base backup.
		isOfStream := report.History == span.History || report.History == "" && !report.Current
		isOpen := i == len(recorded.Spans)-1 && isOfStream
		if isOpen && status.SafeUntil.After(span.To) {
			span.To = status.SafeUntil
		} else if isOpen {
			status.SafeUntil = span.To
		}
		periods = append(periods, restorepoint.Period{History: span.History, From: span.From, To: span.To})
	}
	for _, p := range restorepoint.Without(periods, report.Gaps) {
		status.Spans = append(status.Spans, model.Span{From: p.From, To: p.To})
	}
	if gap, found := restorepoint.OpenGap(report.Gaps, report.History); found {
		status.SafeUntil = gap.From
	}
	if !status.Current {
		status.Problem = s.whyNoLog(e, report, home)
	}
	return status
}

func (Snapshot) whyNoLog(e *Environment, report wire.LogReport, home model.Host) string {
	switch {
	case !e.MayKeepLog():
		return "it needs a repository whose address begins with s3:; change backup.repository in the environment's file"
	case !home.Present:
		return "the home is absent"
	case !e.KeepsLog():
		return "the home has not been ordered to store it yet"
	case !e.Serves(), e.Reports[home.Name].Refusal != "":
		return "the service is stopped"
	case report.History == "":
		return cmp.Or(report.BaseProblem, report.Problem, "it begins with the next backup")
	}
	return cmp.Or(report.Problem, "it is catching up")
}
