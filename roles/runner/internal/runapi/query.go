// This file lists runs in pages, and reads a single run with all its details.

package runapi

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/runner/internal/gateway"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// These constants limit the number of runs that List returns.
const (
	DefaultList = 20
	MaxList     = 200
)

// MaxTails limits the total bytes of output tails that Get returns. A run can have thousands of attempts, and a daemon serves many requests at once.
const MaxTails = 2 << 20

const countsSQL = `
count(*) FILTER (WHERE j.state = 'blocked'), count(*) FILTER (WHERE j.state = 'queued'), count(*) FILTER (WHERE j.state = 'leased'),
count(*) FILTER (WHERE j.state = 'backoff'), count(*) FILTER (WHERE j.state = 'succeeded'), count(*) FILTER (WHERE j.state = 'failed'),
count(*) FILTER (WHERE j.state = 'cancelled'), count(*) FILTER (WHERE j.state = 'skipped'),
count(*) FILTER (WHERE j.state = 'failed' AND j.allow_failure), CASE WHEN count(j.finished_at) = count(*) THEN max(j.finished_at) END`

const runColumnsSQL = `r.id, r.name, r.queue, coalesce('sha256:' || encode(r.source, 'hex'), ''), r.submitted_by, r.submitted_at, coalesce(r.admitted_by, ''),
coalesce(r.rerun_of, ''), r.concurrency`

// listSQL selects a page of runs. It finds the newest runs first, and then counts the jobs of only those.
const listSQL = `
WITH newest AS MATERIALIZED (
  SELECT * FROM forge.runs WHERE ($2 = '' OR id < $2) AND ($3 = '' OR queue = $3) AND ($4 = '' OR name ILIKE $4) ORDER BY id DESC LIMIT $1)
SELECT ` + runColumnsSQL + `, ` + countsSQL + `
  FROM newest r JOIN forge.jobs j ON j.run_id = r.id
 GROUP BY r.id, r.name, r.queue, r.source, r.submitted_by, r.submitted_at, r.admitted_by, r.rerun_of, r.concurrency ORDER BY r.id DESC`

const runSQL = `
SELECT ` + runColumnsSQL + `, ` + countsSQL + ` FROM forge.runs r JOIN forge.jobs j ON j.run_id = r.id WHERE r.id = $1 GROUP BY r.id`

const jobsSQL = `
SELECT id, name, steps, labels, needs, outputs, priority, timeout_ms, state, reason, attempt, attempt_limit, retries, failures,
       CASE WHEN state = 'backoff' THEN not_before END, cancel_requested_at, finished_at,
       coalesce(condition, ''), allow_failure, coalesce(reuses, ''),
       (SELECT jsonb_object_agg(key, value) FROM jsonb_each(env) WHERE key = '` + model.SecretsVariable + `' OR starts_with(key, '='))
  FROM forge.jobs WHERE run_id = $1 ORDER BY seq`

// leasesSQL reads a run's leases with up to $2 bytes of output tails, preferring unsuccessful attempts and then the newest.
// A cancelled attempt gets its job's reason, because its agent knows neither who has cancelled it nor why.
const leasesSQL = `
SELECT l.job_id, l.id::text, l.attempt, l.agent_id, l.epoch, l.generation, l.state, l.leased_at, l.accepted_at, l.heartbeat_at, l.expires_at,
       l.ended_at, coalesce(l.outcome, ''), l.exit_code, l.duration_ms,
       CASE WHEN l.outcome = 'cancelled' AND j.reason <> '' THEN j.reason ELSE l.reason END,
       l.note, l.log_bytes, l.log_final, l.cancel_requested_at,
       CASE WHEN sum(length(l.output_tail)) OVER (ORDER BY l.outcome IS NOT DISTINCT FROM 'succeeded', l.id DESC) <= $2::bigint
            THEN l.output_tail ELSE '' END
  FROM forge.leases l JOIN forge.jobs j ON j.id = l.job_id WHERE j.run_id = $1 ORDER BY l.attempt`

const artifactsSQL = `
SELECT x.lease_id::text, j.name, x.name, x.path, 'sha256:' || encode(x.digest, 'hex'), l.attempt, x.at, ` + gateway.IsImageSQL + `,
       x.size + CASE WHEN ` + gateway.IsImageSQL + `
                THEN (SELECT sum(size)::bigint FROM (SELECT DISTINCT digest, size FROM forge.image_blobs WHERE image = x.digest) b) ELSE 0 END
  FROM forge.artifacts x JOIN forge.jobs j ON j.id = x.job_id JOIN forge.leases l ON l.id = x.lease_id
 WHERE x.run_id = $1 AND ($2 OR ` + gateway.KeptSQL + `) ORDER BY j.seq, x.name, l.attempt`

// Filter says which runs List returns. The zero Filter returns the newest ones.
type Filter struct {
	Limit int            // 1 to MaxList; 0 means DefaultList
	After string         // the run after which the page begins, "" for the newest
	State model.RunState // "" for any
	Queue string         // "" for any
	Name  string         // a name, in which * stands for any text, and case is ignored; "" for any
}

// likePattern turns the pattern of a Filter into one for LIKE.
var likePattern = strings.NewReplacer(`\`, `\\`, "%", `\%`, "_", `\_`, "*", "%")

// List returns a page of runs without their jobs, newest first. next is the Filter.After of the following page, or "" on the last page.
// When it filters by state, it scans a limited number of runs, so a page may be short although more follow.
func List(ctx context.Context, db gateway.Database, f Filter) (runs []model.Run, next string, err error) {
	if f.Limit <= 0 {
		f.Limit = DefaultList
	}
	f.Limit = min(f.Limit, MaxList)
	look := f.Limit + 1 // Read one extra row to learn whether there is a next page.
	if f.State != "" {
		look = MaxList + 1
	}
	var seen []model.Run
	err = db.Batch(ctx, func(b *pgx.Batch) {
		b.Queue(listSQL, look, f.After, f.Queue, likePattern.Replace(f.Name)).Query(func(rows pgx.Rows) (err error) {
			seen, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (model.Run, error) { return scanRun(row) })
			return err
		})
	})
	if err != nil {
		return nil, "", fmt.Errorf("list runs: %w", err)
	}
	runs = []model.Run{}
	for i, r := range seen {
		if i == look-1 || len(runs) == f.Limit {
			return runs, seen[i-1].ID, nil
		}
		if f.State == "" || r.State == f.State {
			runs = append(runs, r)
		}
	}
	return runs, "", nil
}

// Get returns a run with its jobs, their leases, and up to MaxTails bytes of output tails. It returns
// access.ErrNotFound for an unknown run.
func Get(ctx context.Context, db gateway.Database, id string) (model.Run, error) {
	// Validate the id before the query. PostgreSQL rejects a NUL byte or invalid UTF-8, and the client would then get an internal error.
	if _, err := ulid.ParseStrict(id); err != nil {
		return model.Run{}, access.ErrNoRun.Because("no run %.64q", id)
	}
	var run model.Run
	var jobs []model.Job
	leases := map[string][]model.Lease{}
	artifacts := map[string][]model.Artifact{}
	err := db.Batch(ctx, func(b *pgx.Batch) {
		b.Queue(runSQL, id).QueryRow(func(row pgx.Row) (err error) {
			run, err = scanRun(row)
			if errors.Is(err, pgx.ErrNoRows) {
				return nil
			}
			return err
		})
		b.Queue(jobsSQL, id).Query(func(rows pgx.Rows) (err error) {
			jobs, err = pgx.CollectRows(rows, scanJob)
			return err
		})
		b.Queue(leasesSQL, id, int64(MaxTails)).Query(func(rows pgx.Rows) error {
			for rows.Next() {
				job, l, err := scanLease(rows)
				if err != nil {
					return err
				}
				leases[job] = append(leases[job], l)
			}
			return rows.Err()
		})
		b.Queue(artifactsSQL, id, true).Query(func(rows pgx.Rows) error {
			for rows.Next() {
				lease, a, err := scanArtifact(rows)
				if err != nil {
					return err
				}
				artifacts[lease] = append(artifacts[lease], a)
			}
			return rows.Err()
		})
	})
	switch {
	case err != nil:
		return model.Run{}, fmt.Errorf("read run %s: %w", id, err)
	case run.ID == "":
		return model.Run{}, access.ErrNoRun.Because("no run %q", id)
	}
	for i := range jobs {
		jobs[i].Leases = leases[jobs[i].ID]
		for k := range jobs[i].Leases {
			jobs[i].Leases[k].Artifacts = artifacts[jobs[i].Leases[k].ID]
		}
	}
	run.Jobs = jobs
	return run, nil
}

func scanRun(row pgx.Row) (model.Run, error) {
	var r model.Run
	c := &r.Counts
	err := row.Scan(&r.ID, &r.Name, &r.Queue, &r.Source, &r.SubmittedBy, &r.SubmittedAt, &r.AdmittedBy, &r.RerunOf, &r.Concurrency,
		&c.Blocked, &c.Queued, &c.Leased, &c.Backoff, &c.Succeeded, &c.Failed, &c.Cancelled, &c.Skipped, &c.AllowedFailures, &r.FinishedAt)
	r.State = c.State()
	return r, err
}

func scanJob(row pgx.CollectableRow) (model.Job, error) {
	var j model.Job
	var timeout int64
	var reserved map[string]string
	err := row.Scan(&j.ID, &j.Name, &j.Steps, &j.Labels, &j.Needs, &j.Outputs, &j.Priority, &timeout, &j.State, &j.Reason, &j.Attempt,
		&j.AttemptLimit, &j.Retries, &j.Failures, &j.NotBefore, &j.CancelledAt, &j.FinishedAt, &j.When, &j.AllowFailure, &j.ReusedFrom, &reserved)
	_, x := model.SplitExtras(reserved)
	j.Secrets, j.Cache, j.Image, j.Services = x.Secrets, x.Caches, x.Image, slices.Sorted(maps.Keys(x.Services))
	j.Pool = model.PoolOf(j.Labels)
	j.Labels, _ = model.SplitFeatures(j.Labels)
	j.Timeout = milliseconds(timeout)
	return j, err
}

func scanLease(row pgx.Row) (job string, l model.Lease, err error) {
	var took *int64
	var tail []byte
	err = row.Scan(&job, &l.ID, &l.Attempt, &l.Agent, &l.Epoch, &l.Generation, &l.State, &l.LeasedAt, &l.AcceptedAt, &l.Heartbeat, &l.ExpiresAt,
		&l.EndedAt, &l.Outcome, &l.ExitCode, &took, &l.Reason, &l.Note, &l.LogBytes, &l.LogFinal, &l.Cancelled, &tail)
	if took != nil {
		d := milliseconds(*took)
		l.Duration = &d
	}
	l.OutputTail = store.Text(string(tail), 4*wire.MaxTail) // Allow for growth, because each invalid byte is replaced by a character of three bytes.
	return job, l, err
}

func scanArtifact(row pgx.Row) (lease string, a model.Artifact, err error) {
	err = row.Scan(&lease, &a.Job, &a.Name, &a.Path, &a.Digest, &a.Attempt, &a.At, &a.Image, &a.Size)
	return lease, a, err
}

func milliseconds(n int64) model.Duration { return model.Duration(time.Duration(n) * time.Millisecond) }

// noJob is the answer to a request for a job or an attempt that a run does not have.
func noJob(run, format string, args ...any) error {
	return access.ErrNotFound.Hinted("see its jobs and attempts: forgeyard run show %s", run).Because(format, args...)
}
