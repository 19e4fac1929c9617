// This file posts commit statuses to the forge, and retries until the forge has the newest value. A request that got no answer may still arrive
// late and overwrite a newer status, because forges have no conditional writes. After such a request, the status is read back and corrected.

package coordinator

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/source/internal/forge"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const reportableSQL = `
SELECT id, name, forge FROM forge.repositories
 WHERE id IN (SELECT repository_id FROM forge.statuses WHERE due_at <= (SELECT coordination.clock()))`

func (c *Coordinator) newReporter(pool *loop.Pool[int64]) loop.Step {
	return func(ctx context.Context, g cluster.RoleGuard) (time.Duration, error) {
		var all []repository
		err := c.fenced(ctx, g, func(b *pgx.Batch) { query.Structs(b, &all, reportableSQL) })
		if err != nil {
			return 0, err
		}
		for _, r := range all {
			pool.StartNamed(ctx, r.ID, r.Name, func(ctx, _ context.Context) error { return c.reportAll(ctx, g, r) })
		}
		return c.pause(), nil
	}
}

// dueStatus is a commit status that needs a request to the forge. It is posted if Sent is false, and read back for verification if Sent is true.
type dueStatus struct {
	Commit, Context   string
	State             model.StatusState
	Description, Link string
	Version           int64
	Sent              bool
	Failures          int
}

// nextStatusSQL selects the next commit status to send. Final results go before pending ones, and a build's overall status goes before those of its jobs.
const nextStatusSQL = `
SELECT commit, context, state, description, link, version, sent = version, failures FROM forge.statuses
 WHERE repository_id = $1 AND due_at <= (SELECT coordination.clock())
 ORDER BY sent = version, failures, state = 'pending', due_at, context LIMIT 1`

// nextCheckSQL computes when to next verify that the forge still shows a commit status. It is NULL for
// a pending status, and after the last scheduled check.
const nextCheckSQL = `CASE WHEN state <> 'pending' THEN coordination.clock() + ('{2s, 10s, 1min, 5min, 30min, 2h, 24h}'::interval[])[checks + 1] END`

const thisVersionSQL = ` WHERE (repository_id, commit, context, version) = ($1, $2, $3, $4)`

// reportAll sends a repository's due commit statuses one at a time, so that they arrive in order. It stops at the
// first failure. Each status has its own backoff, so a status that the forge never accepts does not block the others.
func (c *Coordinator) reportAll(ctx context.Context, g cluster.RoleGuard, r repository) error {
	record, failed := func(*pgx.Batch) {}, false
	for {
		var next []dueStatus
		err := c.fenced(ctx, g, func(b *pgx.Batch) {
			record(b)
			query.Structs(b, &next, nextStatusSQL, r.ID)
		})
		if err != nil || len(next) == 0 || failed {
			return err
		}
		s := next[0]
		outcome, err := c.deliver(ctx, g, r, s)
		if record, failed = func(b *pgx.Batch) { b.Queue(outcome+thisVersionSQL, r.ID, s.Commit, s.Context, s.Version) }, err != nil; failed {
			c.metrics.statusFailures.Inc()
			record = func(b *pgx.Batch) { queueFailure(b, r, s, err) }
		}
	}
}

// deliver sends a commit status to the forge, or checks that the forge has a status that was sent
// earlier. It returns the SQL UPDATE statement that records the result.
func (c *Coordinator) deliver(ctx context.Context, g cluster.RoleGuard, r repository, s dueStatus) (update string, err error) {
	f, err := c.forgeOf(r)
	switch {
	case err != nil:
		return "", err
	case f.API == nil: // The forge was reconfigured as a plain Git server, which has no commit statuses.
		return `UPDATE forge.statuses SET due_at = NULL`, nil
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if s.Sent {
		shown, err := f.API.Statuses(ctx, r.Name, s.Commit)
		if got := shown[s.Context]; got.State != s.State || got.Description != s.Description {
			return `UPDATE forge.statuses SET sent = 0, checks = checks + 1`, err
		}
		return `UPDATE forge.statuses SET failures = 0, error = '', checks = checks + 1, due_at = ` + nextCheckSQL, err
	}
	want := forge.Status{Context: s.Context, State: s.State, Description: s.Description}
	if !strings.HasPrefix(s.Link, "/") {
		want.URL = s.Link
	} else if c.PublicURL != "" {
		want.URL = c.PublicURL + s.Link
	}
	if err := g.Check(); err != nil {
		return "", err
	}
	c.At(Sending)
	if err := f.API.SetStatus(ctx, r.Name, s.Commit, want); err != nil {
		return "", err
	}
	c.At(Sent)
	return `UPDATE forge.statuses SET sent = version, failures = 0, error = '', due_at = ` + nextCheckSQL, nil
}

func queueFailure(b *pgx.Batch, r repository, s dueStatus, failure error) {
	// The request's outcome is unknown, so the forge may still apply it later and overwrite a newer commit status. Reset
	// the column "checks", so that the status at the forge is verified again, even if the row has changed meanwhile.
	if !s.Sent && forge.OutcomeUnknown(failure) {
		b.Queue(`UPDATE forge.statuses SET checks = 0 WHERE (repository_id, commit, context) = ($1, $2, $3)`, r.ID, s.Commit, s.Context)
	}
	pause := new(backoff.Delay(s.Failures, time.Second, time.Minute))
	var limited *forge.RateLimited
	switch {
	case forge.Permanent(failure):
		pause = nil
	case errors.As(failure, &limited):
		pause = &limited.For
	case s.Failures > 60: // Sending has been failing for an hour.
		pause = new(15 * time.Minute)
	}
	b.Queue(`UPDATE forge.statuses SET failures = failures + 1, error = $5, due_at = coordination.clock() + $6::interval`+thisVersionSQL,
		r.ID, s.Commit, s.Context, s.Version, store.Text(failure.Error(), maxReason), pause)
}
