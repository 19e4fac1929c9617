// This file records requests to cancel a run or a job, which the scheduler and the agents then carry out.

package runapi

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/runner/internal/gateway"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// These statements cancel jobs. The first marks the jobs, and the second, in a new database snapshot, marks their existing leases. A marked job is not leased
// again. Agents are told by lease id, so a later attempt is never cancelled by mistake. A lease that no agent has accepted is expired at once.
//
// Both statements skip locked rows, which are retried later. Cancel never waits for a lock while holding one, so cancelling thousands of jobs cannot deadlock.
const (
	cancelJobsSQL = `
WITH due AS (
  SELECT id FROM forge.jobs WHERE run_id = $1 AND ($2 = '' OR name = $2) AND finished_at IS NULL AND cancel_requested_at IS NULL
     FOR NO KEY UPDATE SKIP LOCKED)
UPDATE forge.jobs j SET cancel_requested_at = coordination.clock(), reason = $3 FROM due WHERE j.id = due.id`

	cancelLeasesSQL = `
WITH due AS (
  SELECT l.id FROM forge.jobs j JOIN forge.leases l ON l.job_id = j.id AND l.state = 'active'
   WHERE j.run_id = $1 AND ($2 = '' OR j.name = $2) AND j.cancel_requested_at IS NOT NULL AND l.cancel_requested_at IS NULL
     FOR NO KEY UPDATE OF l SKIP LOCKED)
UPDATE forge.leases l SET cancel_requested_at = coordination.clock(),
       expires_at = CASE WHEN l.accepted_at IS NULL THEN least(l.expires_at, coordination.clock()) ELSE l.expires_at END
  FROM due WHERE l.id = due.id`

	leftSQL = `
SELECT count(*), count(*) FILTER (WHERE j.finished_at IS NULL AND j.cancel_requested_at IS NULL),
       count(*) FILTER (WHERE l.cancel_requested_at IS NULL AND l.id IS NOT NULL)
  FROM forge.jobs j LEFT JOIN forge.leases l ON l.job_id = j.id AND l.state = 'active'
 WHERE j.run_id = $1 AND ($2 = '' OR j.name = $2)`
)

// Backoff for retrying locked rows.
const (
	cancelRetryFirst = 2 * time.Millisecond
	cancelRetryMax   = 100 * time.Millisecond
)

// CancelRun marks a run's unfinished jobs for cancellation, on behalf of the caller in ctx. If job is not empty, it
// marks only that job. It is idempotent, and returns the number of newly marked jobs. A nil error means that all
// selected unfinished jobs are marked. The error may be access.ErrNotFound, access.ErrBadRequest or a database error.
func CancelRun(ctx context.Context, db gateway.Database, run, job, reason string) (marked int, err error) {
	return cancelRun(ctx, store.FenceIn(ctx), db, run, job, reason)
}

// CancelFenced cancels all jobs of a run, as CancelRun does, for the role that holds g. It fails with cluster.ErrFenced
// if that epoch is over.
func (a *API) CancelFenced(ctx context.Context, g cluster.RoleGuard, run, reason string) (marked int, err error) {
	return cancelRun(ctx, store.FenceOf(g), a.cfg.Store, run, "", reason)
}

func cancelRun(
	ctx context.Context, fence store.Fence, db gateway.Database, run, job, reason string,
) (marked int, err error) {
	if _, err := ulid.ParseStrict(run); err != nil {
		return 0, access.ErrNoRun.Because("no run %.64q", run)
	}
	if job != "" && model.ValidateName("job", job) != nil {
		return 0, noJob(run, "run %s has no job %.140q", run, job)
	}
	if len(reason) > wire.MaxReason {
		return 0, access.ErrBadRequest.Because("reason: %d bytes; the limit is %d", len(reason), wire.MaxReason)
	}
	why := "cancelled by " + access.Person(access.CallerOf(ctx).String())
	if reason != "" {
		why += ": " + reason
	}
	pause := backoff.Pause{First: cancelRetryFirst, Limit: cancelRetryMax}
	for {
		var n int64
		var found, jobs, leases int
		err := db.Batch(ctx, func(b *pgx.Batch) {
			fence.Queue(b)
			b.Queue(cancelJobsSQL, run, job, store.Text(why, wire.MaxReason)).Exec(gateway.RowsAffected(&n))
		})
		if err == nil {
			err = db.Batch(ctx, func(b *pgx.Batch) {
				b.Queue(cancelLeasesSQL, run, job)
				b.Queue(leftSQL, run, job).QueryRow(func(row pgx.Row) error { return row.Scan(&found, &jobs, &leases) })
			})
		}
		marked += int(n)
		switch {
		case err != nil:
			return marked, fmt.Errorf("cancel run %s: %w", run, err)
		case found == 0 && job != "":
			return 0, noJob(run, "run %s has no job %q, or there is no such run", run, job)
		case found == 0:
			return 0, access.ErrNoRun.Because("no run %q", run)
		case jobs == 0 && leases == 0:
			return marked, nil
		}
		if err := pause.Sleep(ctx); err != nil {
			return marked, fmt.Errorf("cancel run %s: %d jobs and %d leases are locked by other transactions: %w", run, jobs, leases, err)
		}
	}
}
