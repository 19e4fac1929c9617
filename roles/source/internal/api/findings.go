// This file reports problems of repositories to doctor and the alerts. Any daemon reads them from PostgreSQL.

package api

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/source/internal/git"
	"github.com/forgeyard/forgeyard/roles/source/model"
)

// These are the codes of this package's findings.
const (
	CodeUnreadable  = "FY-SRC-020"
	CodeUndelivered = "FY-SRC-021"
	CodeNoOwner     = "FY-SRC-022"
	CodeNoGit       = "FY-SRC-023"
	CodeStuck       = "FY-SRC-024"
)

// problem is one kind of problem with repositories, with the number of its cases and the details of the oldest one.
type problem struct {
	Code, Repository, Detail string
	Count                    int
	Repositories             []string // all affected repositories
}

// problemsSQL finds the current problems. One failed poll or request is routine, so a problem counts only after it has lasted for a while.
const problemsSQL = `
SELECT code, (array_agg(name ORDER BY since, name))[1], (array_agg(detail ORDER BY since, name))[1], count(*), array_agg(DISTINCT name) FROM (
  SELECT '` + CodeUnreadable + `' AS code, name, error AS detail, failing_since AS since FROM forge.repositories
   WHERE removed_at IS NULL AND failing_since < coordination.clock() - interval '90 s'
  UNION ALL
  SELECT '` + CodeUndelivered + `', r.name, s.error, s.changed_at FROM forge.statuses s JOIN forge.repositories r ON r.id = s.repository_id
   WHERE r.removed_at IS NULL AND s.due_at IS NOT NULL AND s.sent <> s.version AND s.error <> '' AND s.changed_at < coordination.clock() - interval '90 s'
  UNION ALL
  SELECT '` + CodeStuck + `', r.name, 'build ' || b.number || ': ' || b.reason, b.created_at
    FROM forge.builds b JOIN forge.repositories r ON r.id = b.repository_id
   WHERE b.finished_at IS NULL AND b.state = 'pending' AND b.reason <> '' AND b.created_at < coordination.clock() - interval '5 min') p
 GROUP BY code ORDER BY code`

// evidence describes the oldest occurrence of the problem. If several repositories are affected, it
// lists them first, because chat notifications truncate long texts.
func (p problem) evidence() string {
	oldest := fmt.Sprintf("%s: %.300s", p.Repository, p.Detail)
	if len(p.Repositories) == 1 {
		return oldest
	}
	return fmt.Sprintf("it affects %.200s; %s", strings.Join(p.Repositories, ", "), oldest)
}

func (a API) problems(ctx context.Context) (problems []problem, repositories int, err error) {
	// Report nothing if the database is unwritable, because a separate finding covers that.
	if ok, _ := a.Store.Writable(); !ok {
		return nil, 0, nil
	}
	err = a.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Structs(b, &problems, problemsSQL)
		query.Row(b, &repositories, `SELECT count(*) FROM forge.repositories WHERE removed_at IS NULL`)
	})
	return problems, repositories, err
}

// Findings returns the problems that currently keep pushes from being built, or commit statuses from being sent.
func (a API) Findings(ctx context.Context) (found []health.Finding) {
	if len(a.Forges) > 0 {
		if err := a.Git.Usable(ctx); err != nil {
			found = append(found, health.Finding{
				Code: CodeNoGit, Severity: health.SeverityFailure, Summary: "a daemon has forges and no git program that it can use", Evidence: err.Error(),
				Fix: "install git " + git.LeastVersion + " or later",
			})
		}
	}
	problems, repositories, _ := a.problems(ctx) // The error is ignored, because another check reports an unreachable database.
	if repositories > 0 && !a.Runnable && a.View().Role(fsm.SourceCoordinator).Vacant() {
		found = append(found, health.Finding{
			Code: CodeNoOwner, Severity: health.SeverityFailure, Summary: "there are repositories, and no daemon runs the SourceCoordinator",
			Fix: "add it to the setting roles",
		})
	}
	for _, p := range problems {
		f := health.Finding{
			Code: p.Code, Severity: health.SeverityFailure, Affected: len(p.Repositories), Evidence: p.evidence(), Fix: "forgeyard build why " + p.Repository,
		}
		switch p.Code {
		case CodeUnreadable:
			f.Summary = fmt.Sprintf("repositories that cannot be read: %d", p.Count)
		case CodeStuck:
			f.Summary = fmt.Sprintf("builds that cannot start: %d", p.Count)
		default:
			f.Summary, f.Fix = fmt.Sprintf("commit statuses that do not reach their forge: %d", p.Count),
				"check the forge, and that its token may write statuses"
		}
		found = append(found, f)
	}
	if repositories > 0 {
		found = append(found, a.exposedReleases(ctx)...)
	}
	return found
}

// exposedSQL lists the repositories whose releases may be built on untrusted agents. A repository is listed if it
// was added before feature version 5. It is also listed if a recent build has the warning $1, and the repository's
// rights are unchanged since that build. Builds older than the one that made the latest release are ignored.
const exposedSQL = `
SELECT name, detail FROM (
  SELECT r.name, CASE WHEN r.rights->'releases' <> '[]' AND NOT (r.rights @> '{"prefer_trusted": true}' OR r.rights @> '{"require_trusted": true}')
    THEN 'it was added before releases were built on trusted agents; change that with: forgeyard repo set ' || r.name || ' --require-trusted'
    ELSE (SELECT CASE WHEN b.checked_rights = md5(r.rights::text || r.default_branch) THEN 'build ' || b.number || ': ' || b.warning END
            FROM (SELECT number, checked_rights, releases, (SELECT min(w) FROM unnest(warnings) w WHERE strpos(w, $1) > 0) AS warning
                    FROM forge.builds WHERE repository_id = r.id ORDER BY number DESC LIMIT 100) b
           WHERE b.warning IS NOT NULL OR b.releases <> '[]' ORDER BY b.number DESC LIMIT 1) END AS detail
    FROM forge.repositories r WHERE r.removed_at IS NULL) e
 WHERE detail IS NOT NULL ORDER BY name`

func (a API) exposedReleases(ctx context.Context) []health.Finding {
	var exposed []struct{ Repository, Detail string }
	err := a.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Structs(b, &exposed, exposedSQL, "("+model.CodeExposed+")")
	})
	if err != nil {
		a.Logger.Warn("cannot read which releases are built without a trusted agent", "err", err)
	}
	if len(exposed) == 0 {
		return nil
	}
	return []health.Finding{{
		Code: model.CodeExposed, Severity: health.SeverityWarning,
		Summary:  fmt.Sprintf("repositories whose releases other branches could change: %d", len(exposed)),
		Evidence: fmt.Sprintf("%s: %.500s", exposed[0].Repository, exposed[0].Detail), Fix: "forgeyard explain " + model.CodeExposed,
	}}
}

var (
	repositoriesMetric = prometheus.NewDesc("forgeyard_source_repositories", "Repositories that the fleet builds; only on the coordinator.", nil, nil)
	problemsMetric     = prometheus.NewDesc("forgeyard_source_problems",
		"Repositories that cannot be read, statuses that are not delivered and builds that cannot start, "+
			"by the code of their finding; only on the coordinator.", []string{"code"}, nil)
)

// Gauges is a Prometheus collector that reads its values from PostgreSQL at each scrape. It reports them only if this daemon runs the SourceCoordinator role.
type Gauges struct {
	API
	Self fsm.NodeID
}

// Describe implements prometheus.Collector.
func (Gauges) Describe(out chan<- *prometheus.Desc) {
	out <- repositoriesMetric
	out <- problemsMetric
}

// Collect implements prometheus.Collector.
func (g Gauges) Collect(out chan<- prometheus.Metric) {
	if g.View().Role(fsm.SourceCoordinator).Owner != g.Self {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 500*time.Millisecond)
	defer cancel()
	problems, repositories, err := g.problems(ctx)
	if err != nil {
		return
	}
	counts := map[string]int{CodeUnreadable: 0, CodeUndelivered: 0, CodeStuck: 0}
	for _, p := range problems {
		counts[p.Code] = p.Count
	}
	for code, n := range counts {
		out <- prometheus.MustNewConstMetric(problemsMetric, prometheus.GaugeValue, float64(n), code)
	}
	out <- prometheus.MustNewConstMetric(repositoriesMetric, prometheus.GaugeValue, float64(repositories))
}
