// Package shipment refuses a request of forgeyard ship that would bring old code back. Rollouts and promotions share it.
package shipment

import (
	"cmp"
	"context"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/outcome"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// Database runs statements in one transaction.
type Database interface {
	Batch(ctx context.Context, fill func(*pgx.Batch)) error
}

// lastOfCommitSQL selects the last rollout of commit $2 that went live in environment $1, or whose migration was undone.
const lastOfCommitSQL = `
SELECT r.version, forge.version_facts(e.name, r.version),
       EXISTS (SELECT FROM forge.rollouts u WHERE u.undoes = r.id AND u.state IN ('waiting', 'running', 'live')) OR forge.is_undone(e.name, r.version)
  FROM forge.environments e, LATERAL (
         SELECT id, version FROM forge.rollouts
          WHERE environment = e.name AND commit = $2 AND (state = 'live' OR forge.is_undone(e.name, version)) AND ordinal > e.since
          ORDER BY ordinal + 0 DESC LIMIT 1) r
 WHERE e.name = $1 AND NOT e.deleted`

// currentSQL selects the release that environment $1 served last, and any release about to be deployed
// to it. The latter come from unfinished rollouts, or from channel $3 of project $2.
// The live release may have no commit, as after ship --keep-image, so the last one with a commit counts too, unless it was rolled back.
const currentSQL = `
SELECT version, commit FROM forge.releases WHERE project = $2 AND commit IS NOT NULL AND version IN (
  SELECT version FROM forge.rollouts WHERE id = forge.last_served($1)
  UNION ALL SELECT version FROM (
    SELECT version FROM forge.rollouts
     WHERE environment = $1 AND number IS NOT NULL AND commit IS NOT NULL AND ordinal > (SELECT since FROM forge.environments WHERE name = $1)
     ORDER BY number DESC LIMIT 1) last WHERE NOT forge.was_rolled_back($1, version)
  UNION ALL SELECT version FROM forge.rollouts WHERE environment = $1 AND state IN ('waiting', 'running') AND aborted_by IS NULL
  UNION ALL SELECT version FROM forge.promotions WHERE project = $2 AND channel = $3 AND state IN ('Pending', 'Approved', 'Promoting')
  UNION ALL SELECT version FROM forge.channels WHERE project = $2 AND name = $3)
 ORDER BY ordinal DESC`

// ReadCommits sets the fields RolledBack and Current of a plan. The channel has no project prefix, and may be "".
func ReadCommits(ctx context.Context, db Database, environment, channel, commit string, plan *release.ShipmentPlan) error {
	var last []struct {
		Version string
		Facts   outcome.Facts
		Undone  bool
	}
	project, _, _ := strings.Cut(environment, "/")
	err := db.Batch(ctx, func(b *pgx.Batch) {
		query.Structs(b, &last, lastOfCommitSQL, environment, commit)
		query.Structs(b, &plan.Current, currentSQL, environment, project, channel)
	})
	for _, rollout := range last {
		if o := rollout.Facts.Outcome(); rollout.Undone || o.Fate == service.FateRolledBack {
			plan.RolledBack = &release.RolledBackVersion{Version: rollout.Version, Reason: cmp.Or(o.Reason, "a rollback was requested")}
		}
	}
	return err
}

// nextSQL selects the version that environment $1 is about to run, or else the one that it served last.
const nextSQL = `
SELECT coalesce(
  (SELECT version FROM forge.rollouts
    WHERE environment = $1 AND state IN ('waiting', 'running') AND aborted_by IS NULL AND version IS NOT NULL ORDER BY ordinal DESC LIMIT 1),
  (SELECT version FROM forge.rollouts WHERE id = forge.last_served($1)), '')`

// Check returns an error if a shipment must not deploy the version. The caller must store its request only if no other rollout, or
// no other promotion to the channel, has been requested since before this call.
func Check(ctx context.Context, db Database, s service.Shipment, channel, version string) error {
	if err := service.CheckName(s.Environment); err != nil {
		return err
	}
	var next string
	var undone bool
	err := db.Batch(ctx, func(b *pgx.Batch) {
		query.Row(b, &next, nextSQL, s.Environment)
		query.Row(b, &undone, `SELECT forge.is_undone($1, $2)`, s.Environment, version)
	})
	if err != nil {
		return err
	}
	if undone {
		return service.ErrState.Because("the migration of %s was undone in %s, so nothing was deployed", version, s.Environment).
			Hinted("ship a fix; to run that migration again: forgeyard env deploy %s %s --wait-for-watch", s.Environment, version)
	}
	if err := s.CheckKeptImage(next, version); err != nil {
		return err
	}
	if s.Commit == "" {
		return nil
	}
	commit := &release.Commit{ID: s.Commit, Pipeline: s.Pipeline, Repository: s.Repository}
	if err := commit.Check(); err != nil {
		return err
	}
	var plan release.ShipmentPlan
	if err := ReadCommits(ctx, db, s.Environment, channel, s.Commit, &plan); err != nil {
		return err
	}
	return plan.CheckCommit(commit, s.Environment)
}
