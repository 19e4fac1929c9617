// This file follows a build's run, and derives the commit statuses of its jobs and the build's result.

package coordinator

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

type job struct {
	Name         string
	State        runs.JobState
	Reason       string
	AllowFailure bool
}

// carelessAgentsSQL lists the agents that may have used stale cached files in run $1. These agents ran a job
// that uses caches (job label $2), but cannot correct file modification times (they lack the agent label $3).
const carelessAgentsSQL = `
SELECT DISTINCT a.id FROM forge.jobs j JOIN forge.leases l ON l.job_id = j.id JOIN forge.agents a ON a.id = l.agent_id
 WHERE j.run_id = $1 AND $2 = ANY (j.labels) AND $3 <> ALL (a.labels) ORDER BY 1`

func (c *Coordinator) follow(ctx context.Context, g cluster.RoleGuard, b build) error {
	var jobs []job
	var releases bool
	var careless []string
	err := c.fenced(ctx, g, func(q *pgx.Batch) {
		query.Structs(q, &jobs, `SELECT name, state, reason, allow_failure FROM forge.jobs WHERE run_id = $1 ORDER BY seq`, b.Run)
		query.Row(q, &releases, `SELECT plan ?| '{releases,preview}' FROM forge.builds WHERE id = $1`, b.ID)
		query.Column(q, &careless, carelessAgentsSQL, b.Run, runs.FeatureCaches, runs.FeatureCacheTimes)
	})
	if err != nil {
		return err
	}
	var statuses []status
	result := resultOf(jobs)
	for _, j := range jobs {
		if j.State.Ended() {
			statuses = append(statuses, b.endedJobStatus(j, result.state == model.Succeeded))
		}
	}
	if len(statuses) < len(jobs) {
		return c.write(ctx, g, func(q *pgx.Batch) {
			q.Queue(`UPDATE forge.builds SET jobs_reported = $2, reason = '' WHERE id = $1`, b.ID, len(statuses))
			c.queueStatuses(q, b, statuses...)
		})
	}
	c.At(RunEnded)
	if len(careless) > 0 {
		warning := fmt.Sprintf("a cache may have made changed files look built, "+
			"because an earlier release of Forgeyard runs on the agents %.200s; upgrade them", strings.Join(careless, ", "))
		err := c.fenced(ctx, g, func(q *pgx.Batch) {
			q.Queue(`UPDATE forge.builds SET warnings = warnings || $2::text WHERE id = $1 AND $2 <> ALL (warnings)`, b.ID, warning)
		})
		if err != nil {
			return err
		}
	}
	if result.state != model.Succeeded || !releases {
		return c.finish(ctx, g, b, result, statuses)
	}
	// Report the build's final commit status without waiting for its release, which a busy channel can delay for days.
	return c.write(ctx, g, func(q *pgx.Batch) {
		queueState(q, b, model.Releasing, "")
		c.queueFinalStatuses(q, b, result, statuses)
	})
}

// resultOf derives a build's result from the finished jobs of its run.
func resultOf(jobs []job) ending {
	var failed []string
	result := ending{state: model.Succeeded}
	for _, j := range jobs {
		switch {
		case j.State == runs.JobFailed && !j.AllowFailure:
			failed = append(failed, j.Name)
		case j.State == runs.JobCancelled:
			result = ending{model.Cancelled, fmt.Sprintf("job %s: %s", j.Name, j.Reason)}
		}
	}
	switch {
	case len(jobs) == 0:
		return ending{model.Failed, "its run is gone"}
	case failed != nil:
		return ending{model.Failed, "failed: " + strings.Join(failed, ", ")}
	}
	return result
}

// maxCancelReason is the length in bytes to which the reason for cancelling a run is truncated, so that the run API accepts it.
const maxCancelReason = 200

func (c *Coordinator) cancelRun(ctx context.Context, g cluster.RoleGuard, r repository, run, reason string) error {
	marked, err := c.Others.CancelRun(r.as(ctx), g, run, store.Text(reason, maxCancelReason))
	if marked > 0 {
		c.Bus.Notify(events.Cancels)
	}
	if errors.Is(err, access.ErrNotFound) {
		return nil
	}
	return err
}
