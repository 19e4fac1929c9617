// This file contains the routes of migrations, their document, and the findings for doctor.

package migration

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/migrations"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/migration/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// ErrBlocked (FY-MIGRATE-001) means that a step may not run yet, so nothing was requested.
var ErrBlocked = &access.Fault{Status: http.StatusConflict, Code: "FY-MIGRATE-001", Message: "a migration step is blocked", Hint: "see: forgeyard migrate plan"}

// CodeFailing is the code of a step whose last try failed.
const CodeFailing = "FY-MIGRATE-002"

// Routes lists the routes.
func (s *System) Routes() []access.Route {
	serve := func(answer func(context.Context) (model.Status, error)) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			status, err := answer(r.Context())
			if err != nil {
				access.WriteError(w, err)
				return
			}
			access.WriteJSON(w, http.StatusOK, status)
		})
	}
	return []access.Route{
		{
			Method: http.MethodGet, Pattern: "/v1/migrations", Permission: access.ClusterRead, Handler: serve(s.status),
			Doc: &access.Doc{Summary: "Schema versions, backfills and contract steps", Response: access.JSONOf[model.Status]()},
		},
		{
			Method: http.MethodPost, Pattern: "/v1/migrations/up", Permission: access.ClusterManage,
			Activity: access.Write, Audit: "migration.up", Handler: serve(s.up),
			Doc: &access.Doc{Summary: "Request the unfinished migration steps", Response: access.JSONOf[model.Status]()},
		},
	}
}

func (s *System) status(ctx context.Context) (model.Status, error) {
	status := model.Status{APIVersion: "forgeyard.dev/v1", Kind: "MigrationStatus"}
	core := migrations.Module{Name: "core", Files: migrations.Sources()}
	for _, m := range append([]migrations.Module{core}, migrations.Modules()...) {
		schema, table := model.Schema{Module: m.Name, Build: m.Version()}, m.VersionTable()
		if m.Name == core.Name {
			table = migrations.VersionTable
		}
		err := s.cfg.Store.QueryRow(ctx,
			`SELECT max(version_id), coalesce((SELECT oldest_build FROM coordination.schema_floor WHERE module = $1), '') FROM `+table, m.Name).
			Scan(&schema.Database, &schema.OldestBuild)
		if err != nil {
			return status, err
		}
		status.Schemas = append(status.Schemas, schema)
	}
	var err error
	status.Steps, err = s.steps(ctx)
	return status, err
}

func (s *System) steps(ctx context.Context) ([]model.StepStatus, error) {
	var r records
	if err := s.cfg.Store.QueryRow(ctx, recordsSQL).Scan(&r.steps, &r.rolling); err != nil {
		return nil, err
	}
	next, pending := s.next(r)
	var members []memberSteps
	if pending {
		members = s.askMembers(ctx)
	}
	list := []model.StepStatus{}
	for _, step := range s.cfg.Steps {
		row := model.StepStatus{Name: step.Name, Kind: step.Kind, Summary: step.Summary, SQL: step.SQL, Progress: r.steps[step.Name]}
		if row.FinishedAt == nil {
			row.BlockedBy = s.obstacles(step, members, r.rolling)
			if s.cfg.Coordination.View().Role(fsm.MigrationCoordinator).Vacant() {
				row.BlockedBy = append(row.BlockedBy, "no daemon owns the MigrationCoordinator role")
			}
		}
		switch {
		case row.FinishedAt != nil:
			row.State = model.Done
		case len(row.BlockedBy) > 0:
			row.State = model.Blocked
		case row.Error != "":
			row.State = model.Failing
		case step.Name != next.Name:
			row.State = model.Queued
		case step.Kind == model.Contract && row.RequestedBy == "":
			row.State = model.Ready
		default:
			row.State = model.Running
		}
		list = append(list, row)
	}
	return list, nil
}

// up requests all unfinished migration steps. If any step is blocked, it requests none. Otherwise a
// request could stay pending, and drop data at an unexpected time.
func (s *System) up(ctx context.Context) (model.Status, error) {
	status, err := s.status(ctx)
	if err != nil {
		return status, err
	}
	var names []string
	for _, step := range status.Steps {
		if step.State == model.Blocked {
			return status, ErrBlocked.Because("step %s is blocked: %s", step.Name, strings.Join(step.BlockedBy, "; "))
		}
		if step.State != model.Done {
			names = append(names, step.Name)
		}
	}
	access.Describe(ctx, "migrations", strings.Join(names, ", "))
	_, err = s.cfg.Store.Exec(ctx, `INSERT INTO coordination.migration_steps (name, requested_by) SELECT unnest($1::text[]), $2
		ON CONFLICT (name) DO UPDATE SET requested_by = $2`, names, store.Text(access.CallerOf(ctx).String(), 128))
	s.cfg.Bus.Notify(events.Migrations)
	return status, err
}

// Findings returns a doctor finding for the first unfinished migration step. It returns none if that step is currently running.
func (s *System) Findings(ctx context.Context) []health.Finding {
	if len(s.cfg.Steps) == 0 {
		return nil
	}
	steps, _ := s.steps(ctx) // The error is ignored, because doctor has its own check of PostgreSQL.
	for _, step := range steps {
		f := health.Finding{
			Code: ErrBlocked.Code, Severity: health.SeverityNote, Subject: step.Name, Summary: fmt.Sprintf("migration step %s is %s", step.Name, step.State),
		}
		switch step.State {
		case model.Done:
			continue
		case model.Blocked:
			f.Evidence, f.Fix = strings.Join(step.BlockedBy, "; "), "forgeyard migrate plan"
		case model.Ready:
			f.Fix = "forgeyard migrate up"
		case model.Failing:
			f.Code, f.Severity, f.Evidence, f.Fix = CodeFailing, health.SeverityWarning, step.Error, "forgeyard migrate plan"
		default:
			return nil
		}
		return []health.Finding{f}
	}
	return nil
}
