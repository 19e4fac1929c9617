// This file reports the commit status of each environment that a build's release goes to.

package coordinator

import (
	"context"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/internal/outcome"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/source/model"
)

// environmentContext is the name prefix of the commit statuses that report on environments. Unlike
// other commit statuses, these may stay pending after their build has finished.
const environmentContext = "forgeyard/env/"

// unreported identifies a version and an environment whose rollout result may have changed. The commit status at the forge has yet to be updated.
type unreported struct {
	IDs                  []int64
	Environment, Version string
	Build, Commit, Forge string // Build is "" if the retention policy has deleted the build.
	Number, RepositoryID int64
	Facts                *outcome.Facts // nil if the environment is deleted
}

// result returns the version's rollout result. It has no outcome if the environment was deleted.
func (u unreported) result() outcome.Result {
	if u.Facts == nil {
		return outcome.Result{Settled: true}
	}
	return u.Facts.Outcome()
}

const unreportedSQL = `
SELECT u.ids, u.environment, u.version, coalesce(b.id, ''), coalesce(b.commit, ''), coalesce(r.forge, ''), coalesce(b.number, 0), coalesce(r.id, 0),
       forge.version_facts(u.environment, u.version)
  FROM (SELECT array_agg(id) AS ids, max(id) AS last, environment, version, build FROM forge.unreported_outcomes GROUP BY environment, version, build) u
  LEFT JOIN forge.builds b ON b.id = u.build LEFT JOIN forge.repositories r ON r.id = b.repository_id
 ORDER BY u.last`

// wantOutcomeSQL stores the commit status to send to the forge for an environment. Builds of the same
// commit share that status, so the last write wins.
const wantOutcomeSQL = `
INSERT INTO forge.statuses AS s (repository_id, commit, context, build, state, description, link, verdict) VALUES ($1, $2, $3, $4, $5, $6, $7, true)
ON CONFLICT (repository_id, commit, context) DO UPDATE
   SET build = excluded.build, state = excluded.state, description = excluded.description, link = excluded.link, ` + resendSQL + `
 WHERE (s.state, s.description) <> (excluded.state, excluded.description)`

// reportOutcomes stores the commit statuses that tell the forge how a version has fared in each
// environment. If hosts are still switching to the version or are in its watch period, it checks again
// later. It has to poll, because the rollout's database row does not change when the hosts finish.
func (c *Coordinator) reportOutcomes(ctx context.Context, g cluster.RoleGuard) (time.Duration, error) {
	var all []unreported
	if err := c.fenced(ctx, g, func(b *pgx.Batch) { query.Structs(b, &all, unreportedSQL) }); err != nil || len(all) == 0 {
		return c.pause(), err
	}
	type place struct {
		repository          int64
		commit, environment string
	}
	latest, done := map[place]unreported{}, []int64{}
	for _, u := range all {
		if u.result().Settled || u.Build == "" {
			done = append(done, u.IDs...)
		}
		if f := c.Forges[u.Forge]; u.Build != "" && (f == nil || f.API != nil) {
			latest[place{u.RepositoryID, u.Commit, u.Environment}] = u
		}
	}
	err := c.fenced(ctx, g, func(q *pgx.Batch) {
		for _, u := range latest {
			o := u.result()
			state, text := statusOf(o.Outcome)
			q.Queue(wantOutcomeSQL, u.RepositoryID, u.Commit, environmentContext+u.Environment, u.Number, state, build{Number: u.Number}.describe(text),
				"/console/environments/"+u.Environment+"?rollout="+o.Rollout)
		}
		q.Queue(`DELETE FROM forge.unreported_outcomes WHERE id = ANY ($1)`, done)
	})
	c.report.Notify()
	return poll, err
}

func statusOf(o service.Outcome) (model.StatusState, string) {
	text := strings.TrimSuffix(strings.ReplaceAll(string(o.Fate), "_", " ")+": "+o.Reason, ": ")
	switch {
	case o.Fate == "" || o.Fate == service.FateNone:
		return model.StatusError, "the environment was deleted"
	case o.Fate == service.FateDeploying:
		return model.StatusPending, text
	case o.Fate.Bad():
		return model.StatusFailure, text
	case o.Fate == service.FateSkipped:
		return model.StatusSuccess, "superseded before its rollout began"
	case o.Fate == service.FateSuperseded:
		return model.StatusSuccess, "superseded " + o.Reason
	}
	return model.StatusSuccess, text
}
