// This file implements the build loop: it finds the builds that can advance, and moves each one step in a worker of its own.

package coordinator

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// build is an unfinished build and its repository, as read from the database in one scan.
type build struct {
	ID            string
	Number, Seq   int64
	Event         model.Event
	Ref           model.Ref
	Commit, Since string
	Pull          *model.PullRequest
	State         model.State
	Reason        string
	Approved      bool
	CancelledBy   string
	CancelReason  string
	Superseded    string
	Run           string
	HasPlan       bool
	Age           time.Duration
	Rerun         runs.Rerun
	Schedule      string
	CheckedRights string // CheckedRights is a digest of the repository's rights, taken when the build's plan was last authorized.

	RepositoryID  int64
	Name, Forge   string
	DefaultBranch string
	Rights        model.Rights
	Removed       bool
	RightsDigest  string
	ForgeID       string
}

func (b build) repository() repository {
	return repository{ID: b.RepositoryID, Name: b.Name, Forge: b.Forge}
}

// key is the idempotency key of the build's run.
func (b build) key() string { return "build:" + b.ID }

// stop returns the final state for a build that must not continue, for example because it was
// cancelled or superseded. It returns nil if the build may continue.
func (b build) stop() *ending {
	switch {
	case b.CancelledBy != "" && b.State == model.Waiting:
		return &ending{model.Declined, "declined " + b.cancellation()}
	case b.CancelledBy != "":
		return &ending{model.Cancelled, "cancelled " + b.cancellation()}
	case b.Removed:
		return &ending{model.Cancelled, "the repository was removed"}
	case b.Superseded != "":
		return &ending{model.Superseded, b.Superseded}
	}
	return nil
}

// ending is an error that makes a build finish. It carries the build's final state and the reason.
type ending struct {
	state  model.State
	reason string
}

func (e *ending) Error() string { return e.reason }

// movableSQL selects the builds that can advance, which excludes those that wait for a person or for a job. It takes
// only a few of each repository's pending builds, so that a push of many tags does not use up the limit on concurrent git processes; those that
// have failed before come last.
//
// Builds enter a concurrency group in their order, or an older one could cancel a newer one. So a build that has a
// group waits for the repository's earlier pending builds, but not for ever: one of them may keep failing.
//
// With the PostgreSQL snapshot of the previous scan ($1), it counts only the jobs of runs with newer events, and of the builds
// that the previous scan returned ($2), whose workers may have been busy.
const movableSQL = `
SELECT b.id, b.number, b.seq, b.event, b.ref, b.commit, b.since, b.pull, b.state, b.reason, b.approved_by IS NOT NULL, coalesce(b.cancelled_by, ''),
       coalesce(b.cancel_reason, ''), b.superseded, coalesce(b.run_id, ''), b.has_plan, coordination.clock() - b.created_at,
       coalesce(b.rerun_request, '{}') || jsonb_build_object('of', (SELECT o.run_id FROM forge.builds o WHERE o.id = b.rerun_of)),
       coalesce(b.schedule, ''), b.checked_rights,
       r.id, r.name, r.forge, r.default_branch, r.rights, r.removed_at IS NOT NULL, ` + rightsDigestSQL + `, r.forge_id
  FROM (SELECT id, ordinal, repository_id, number, seq, event, ref, commit, since, pull, state, reason, approved_by, cancelled_by, superseded, run_id,
               cancel_reason, plan IS NOT NULL AS has_plan, created_at, jobs_reported, rerun_of, rerun_request, schedule,
               checked_rights,
               state = 'pending' AND (plan -> 'run' ? 'concurrency') IS TRUE AS grouped,
               row_number() OVER (PARTITION BY repository_id, state ORDER BY ordinal) = 1 AS oldest,
               row_number() OVER (PARTITION BY repository_id, state ORDER BY reason <> '', ordinal) AS nth
          FROM forge.builds WHERE finished_at IS NULL) b
  JOIN forge.repositories r ON r.id = b.repository_id
 WHERE b.cancelled_by IS NOT NULL OR b.superseded <> '' OR r.removed_at IS NOT NULL OR CASE b.state
       WHEN 'waiting' THEN b.approved_by IS NOT NULL OR b.reason = '' OR coalesce(r.rights->>'fork_pool', '') = ''
       WHEN 'pending' THEN b.oldest OR b.nth <= 4 AND (NOT b.grouped OR b.created_at < coordination.clock() - interval '5 min')
       WHEN 'running' THEN b.checked_rights <> ` + rightsDigestSQL + `
                        OR CASE WHEN $1::text IS NULL OR b.id = ANY ($2) OR b.run_id IN (` + changedRunsSQL + `)
                           THEN (SELECT count(j.finished_at) <> b.jobs_reported OR count(j.finished_at) = count(*) FROM forge.jobs j
                             WHERE j.run_id = b.run_id) END
       ELSE true END
 ORDER BY b.ordinal`

// changedRunsSQL lists the runs that have had events since the PostgreSQL transaction snapshot $1 was
// taken. Runs that its LIMIT clauses cut off are found by the next full scan.
const changedRunsSQL = `
(SELECT run_id FROM forge.outbox WHERE xid >= pg_snapshot_xmax($1::text::pg_snapshot) ORDER BY xid, seq LIMIT 5000)
UNION ALL
SELECT o.run_id FROM pg_snapshot_xip($1::text::pg_snapshot) AS open(xid) CROSS JOIN LATERAL (
  SELECT run_id FROM forge.outbox WHERE xid = open.xid ORDER BY xid, seq LIMIT 5000) o`

// buildKey identifies a worker of the build loop. Stopping a build uses a different key from running
// it. The stop therefore does not have to wait while a failed step of the build is in backoff.
type buildKey struct {
	build    string
	stopping bool
}

func (c *Coordinator) newBuilder(pool *loop.Pool[buildKey]) loop.Step {
	pool.Patience = workerPatience
	// snapshot is the PostgreSQL transaction snapshot of the previous scan, and is used to find what has
	// changed since. If it is nil, the next scan checks all running builds.
	var snapshot *string
	var recheck []string
	var fullAt time.Time
	return func(ctx context.Context, g cluster.RoleGuard) (time.Duration, error) {
		since := snapshot
		snapshot = nil
		if since == nil || c.Now().Sub(fullAt) >= poll {
			since, fullAt = nil, c.Now()
		}
		var before string
		var movable []build
		var awaits bool
		c.awaitsOthers.Store(true) // Set the flag before the scan, so that a run that finishes during the scan wakes the loop.
		err := c.fenced(ctx, g, func(b *pgx.Batch) {
			query.PlanOnce(b)
			query.Row(b, &before, `SELECT pg_current_snapshot()::text`)
			query.Structs(b, &movable, movableSQL, since, recheck)
			query.Row(b, &awaits, `SELECT EXISTS (SELECT FROM forge.builds WHERE finished_at IS NULL AND state IN ('running', 'releasing'))`)
		})
		if err != nil {
			return 0, err
		}
		c.awaitsOthers.Store(awaits)
		snapshot, recheck = &before, nil
		for _, b := range movable {
			recheck = append(recheck, b.ID)
			key := buildKey{build: b.ID}
			if b.stop() != nil {
				pool.Interrupt(key)
				key.stopping = !pool.Busy(key)
			} else if c.held(b) {
				continue
			}
			name := fmt.Sprintf("%s#%d", b.Name, b.Number)
			if key.stopping {
				name += ":stop"
			}
			pool.StartNamed(ctx, key, name, func(ctx, calls context.Context) error { return c.advance(ctx, calls, g, b) })
		}
		return c.pause(), nil
	}
}

// held reports whether cluster maintenance blocks the build's next step.
func (c *Coordinator) held(b build) bool {
	return b.State == model.Pending && c.readOnly() || b.State == model.Releasing && access.Promotion.BlockedBy(c.View().Maintenance)
}

// advance performs the build's next step. An error of type *ending finishes the build. Any other error
// is stored as the reason why the build is waiting, and the step is retried.
func (c *Coordinator) advance(ctx, calls context.Context, g cluster.RoleGuard, b build) error {
	var err error
	switch stop := b.stop(); {
	case stop != nil:
		err = stop
	case b.State == model.Waiting:
		err = c.awaitApproval(ctx, g, b)
	case b.State == model.Pending:
		err = c.start(ctx, calls, g, b)
	case b.State == model.Running && b.CheckedRights != b.RightsDigest:
		err = c.recheckRights(ctx, g, b)
	case b.State == model.Running:
		err = c.follow(ctx, g, b)
	default:
		err = c.release(ctx, calls, g, b)
	}
	if end := (*ending)(nil); errors.As(err, &end) {
		err = c.end(ctx, g, b, *end)
	}
	if err == nil || calls.Err() != nil || g.Check() != nil {
		return err
	}
	if reason := store.Text(err.Error(), maxReason); reason != b.Reason && b.State != model.Waiting {
		c.Logger.Info("a build cannot continue now and will be retried", "repository", b.Name, "build", b.Number, "err", err)
		err = errors.Join(err, c.fenced(ctx, g, func(q *pgx.Batch) {
			q.Queue(`UPDATE forge.builds SET reason = $2 WHERE id = $1 AND finished_at IS NULL`, b.ID, reason)
		}))
	}
	return err
}

// noForkPool is the outcome of building a pull request from a fork when the repository has no agent pool for forks.
var noForkPool = &ending{model.Declined, "forks are not built: the repository has no pool for them (forgeyard repo set --fork-pool)"}

func (c *Coordinator) awaitApproval(ctx context.Context, g cluster.RoleGuard, b build) error {
	if b.Rights.ForkPool == "" {
		return noForkPool
	}
	return c.write(ctx, g, func(q *pgx.Batch) {
		if b.Approved {
			queueState(q, b, model.Pending, "")
			return
		}
		queueState(q, b, model.Waiting, "a fork's commit needs approval")
		c.queueStatuses(q, b, b.summary(model.StatusPending, fmt.Sprintf("waits for approval: forgeyard build approve %s#%d", b.Name, b.Number)))
	})
}

func queueState(q *pgx.Batch, b build, state model.State, reason string) {
	q.Queue(`UPDATE forge.builds SET state = $2, reason = $3 WHERE id = $1 AND finished_at IS NULL`, b.ID, state, store.Text(reason, maxReason))
}

// end cancels a build's run and finishes the build without reporting job results. Use it only if the
// build has no job results or has already reported them.
func (c *Coordinator) end(ctx context.Context, g cluster.RoleGuard, b build, e ending) (err error) {
	if b.Run == "" && b.HasPlan {
		if b.Run, err = c.findRun(ctx, b); err != nil {
			return err
		}
	}
	if b.Run != "" && b.State != model.Releasing {
		if err := c.cancelRun(ctx, g, b.repository(), b.Run, e.reason); err != nil {
			return err
		}
	}
	return c.finish(ctx, g, b, e, nil)
}

// finish stores a build's final state. No status of the build is pending afterwards.
func (c *Coordinator) finish(ctx context.Context, g cluster.RoleGuard, b build, e ending, jobs []status) error {
	err := c.write(ctx, g, func(q *pgx.Batch) {
		if b.Run != "" {
			q.Queue(`UPDATE forge.builds SET run_id = $2 WHERE id = $1 AND run_id IS NULL`, b.ID, b.Run)
		}
		queueState(q, b, e.state, e.reason)
		c.queueFinalStatuses(q, b, e, jobs)
		if e.state == model.Failed && b.Run != "" {
			queueDamagedBase(q, b.Run)
		}
		if e.state == model.Succeeded && (b.Event == model.PushEvent || b.Event == model.ManualEvent) {
			q.Queue(`UPDATE forge.refs SET passed = $3, passed_seq = $4 WHERE repository_id = $1 AND ref = $2 AND passed_seq <= $4`,
				b.RepositoryID, b.Ref, b.Commit, b.Seq)
		}
	})
	if err == nil {
		c.metrics.builds.WithLabelValues(string(e.state)).Inc()
	}
	return err
}

// cancellation says who has cancelled the build, and why.
func (b build) cancellation() string {
	return strings.TrimSuffix("by "+access.Person(b.CancelledBy)+": "+b.CancelReason, ": ")
}
