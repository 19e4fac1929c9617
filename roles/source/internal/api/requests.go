// This file handles requests to start, rerun, approve and cancel builds.

package api

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// These statements insert a build that a user has requested. In both, $1 is the new build's ID, $2 the caller and $3 the idempotency key.
const (
	startSQL = `
INSERT INTO forge.builds (id, requested_by, idempotency_key, repository_id, cause, event, ref, commit, seq, pull, state)
SELECT $1, $2, nullif($3, ''), r.id, 'start', CASE WHEN f.pull IS NULL THEN 'manual' ELSE 'pull_request' END, f.ref, f.commit, f.seq, f.pull,
       CASE WHEN f.pull @> '{"fork": true}' THEN 'waiting' ELSE 'pending' END
  FROM forge.repositories r JOIN forge.refs f ON f.repository_id = r.id
 WHERE r.name = $4 AND r.removed_at IS NULL AND f.ref = ANY ($5::text[]) ORDER BY array_position($5::text[], f.ref::text) LIMIT 1
ON CONFLICT (requested_by, idempotency_key) DO NOTHING`

	// rerunSQL inserts a build that repeats an earlier one. The new build keeps the original's position in
	// the order of pushes to the ref, and any approval of the commit.
	rerunSQL = `
INSERT INTO forge.builds (id, requested_by, idempotency_key, repository_id, cause, event, ref, commit, seq,
  since, pull, schedule, rerun_of, approved_by, rerun_request, state)
SELECT $1, $2, nullif($3, ''), b.repository_id, 'rerun', b.event, b.ref, b.commit, b.seq, b.since, b.pull,
  b.schedule, b.id, b.approved_by, nullif($5::jsonb, '{}'),
       CASE WHEN b.pull @> '{"fork": true}' AND b.approved_by IS NULL THEN 'waiting' ELSE 'pending' END
  FROM forge.builds b JOIN forge.repositories r ON r.id = b.repository_id WHERE b.id = $4 AND r.removed_at IS NULL
ON CONFLICT (requested_by, idempotency_key) DO NOTHING`
)

// insert runs sql to store a requested build. If the statement finds nothing to build, it returns the
// error passed as `none`. If the request's idempotency key was used before, it returns the earlier
// build instead. The callback `same` must confirm that the earlier build matches this request.
func (a API) insert(r *http.Request, none error, same func(model.Build) bool, sql string, args ...any) (int, model.Build, error) {
	ctx, id := r.Context(), ulid.Make().String()
	key, err := access.IdempotencyKey(r)
	if err != nil {
		return 0, model.Build{}, err
	}
	if err := a.available(); err != nil {
		return 0, model.Build{}, err
	}
	var found []string
	err = a.Store.Batch(ctx, func(b *pgx.Batch) {
		// Look up the idempotency key before the insert, so that a retried request does not use up a build number.
		query.Column(b, &found, `SELECT id FROM forge.builds WHERE requested_by = $1 AND idempotency_key = $2`, caller(r), key)
	})
	if err == nil && len(found) == 0 {
		err = a.Store.Batch(ctx, func(b *pgx.Batch) {
			b.Queue(sql, append([]any{id, caller(r), key}, args...)...)
			query.Column(b, &found, `SELECT id FROM forge.builds WHERE id = $1 OR requested_by = $2 AND idempotency_key = $3`, id, caller(r), key)
		})
		a.Bus.Notify(events.Builds)
	}
	if err != nil {
		return 0, model.Build{}, err
	}
	if len(found) == 0 {
		return 0, model.Build{}, none
	}
	b, err := a.build(ctx, found[0])
	switch {
	case err != nil:
		return 0, b, err
	case b.ID == id:
		describeBuild(ctx, b)
		return http.StatusCreated, b, nil
	case !same(b):
		return 0, b, model.ErrKeyReused.Because("idempotency key %q was already used for build %s#%d, with a different request", key, b.Repository, b.Number)
	}
	return http.StatusOK, b, nil
}

func describeBuild(ctx context.Context, b model.Build) {
	access.Describe(ctx, "repository/"+b.Repository, fmt.Sprintf("build %d: %s at %s", b.Number, b.Ref, b.Commit))
}

func (a API) start(w http.ResponseWriter, r *http.Request) (int, model.Build, error) {
	var in model.StartRequest
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, model.Build{}, err
	}
	repo, err := a.repository(r.Context(), in.Repository)
	if err != nil {
		return 0, model.Build{}, err
	}
	name := cmp.Or(in.Ref, string(model.BranchRef(repo.DefaultBranch)))
	none := model.RefuseUnseenRef(repo.Name, name)
	same := func(b model.Build) bool {
		return b.RerunOf == "" && b.Repository == repo.Name && slices.Contains(refsNamed(name), b.Ref)
	}
	return a.insert(r, none, same, startSQL, repo.Name, refsNamed(name))
}

func (a API) rerun(w http.ResponseWriter, r *http.Request) (int, model.Build, error) {
	var in runs.RerunRequest
	if r.ContentLength != 0 {
		if err := access.ReadJSON(w, r, &in); err != nil {
			return 0, model.Build{}, err
		}
	}
	if err := in.Validate(); err != nil {
		return 0, model.Build{}, access.ErrBadRequest.Because("%v", err)
	}
	old, err := a.build(r.Context(), r.PathValue("id"))
	if err != nil {
		return 0, old, err
	}
	if err := old.CheckRerun(); err != nil {
		return 0, old, err
	}
	if err := a.checkRerun(r.Context(), old, in); err != nil {
		return 0, old, err
	}
	none := model.ErrNoRepository.Because("the build's repository %s was removed", old.Repository)
	return a.insert(r, none, func(b model.Build) bool { return b.RerunOf == old.ID }, rerunSQL, old.ID, in)
}

// checkRerun rejects an invalid selection of jobs to rerun, so that the caller gets the error now instead of a failed build later.
func (a API) checkRerun(ctx context.Context, old model.Build, in runs.RerunRequest) error {
	if !in.Partial() {
		return nil
	}
	var all, failed []string
	err := a.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Column(b, &all, `SELECT name FROM forge.jobs WHERE run_id = $1`, old.Run)
		query.Column(b, &failed, `SELECT name FROM forge.jobs WHERE run_id = $1 AND state <> 'succeeded' AND state <> 'skipped'`, old.Run)
	})
	switch {
	case err != nil:
		return err
	case len(all) == 0:
		return old.Refuse("it has no run to take results from").Hinted("repeat the whole build")
	case len(in.Jobs)+len(failed) == 0:
		return old.Refuse("none of its jobs failed").
			Hinted("name the jobs to repeat with --job, or repeat all of them")
	}
	for _, name := range in.Jobs {
		if !slices.ContainsFunc(all, func(job string) bool { return runs.InMatrix(job, name) }) {
			return old.Refuse(fmt.Sprintf("it has no job %q", name)).
				Hinted("see its jobs: forgeyard run show %s", old.Run)
		}
	}
	return nil
}

// mark runs an UPDATE of the build $1 on behalf of the caller $2, with any further arguments, and returns the build
// as it is afterwards.
func (a API) mark(r *http.Request, sql string, more ...any) (model.Build, error) {
	ctx := r.Context()
	b, err := a.build(ctx, r.PathValue("id"))
	if err != nil {
		return b, err
	}
	describeBuild(ctx, b)
	if _, err := a.Store.Exec(ctx, sql, append([]any{b.ID, caller(r)}, more...)...); err != nil {
		return b, err
	}
	a.Bus.Notify(events.Builds)
	return a.build(ctx, b.ID)
}

func (a API) approve(_ http.ResponseWriter, r *http.Request) (int, model.Build, error) {
	b, err := a.mark(r, `UPDATE forge.builds SET approved_by = $2
		WHERE id = $1 AND state = 'waiting' AND approved_by IS NULL AND cancelled_by IS NULL AND superseded = ''`)
	if err == nil && b.ApprovedBy == "" {
		err = b.Refuse(model.ApprovalRule)
	}
	return http.StatusOK, b, err
}

// maxCancelReason is the most bytes of the reason for a cancellation.
const maxCancelReason = 500

func (a API) cancel(w http.ResponseWriter, r *http.Request) (int, model.Build, error) {
	var in model.CancelRequest
	if r.ContentLength != 0 {
		if err := access.ReadJSON(w, r, &in); err != nil {
			return 0, model.Build{}, err
		}
	}
	if len(in.Reason) > maxCancelReason {
		refusal := access.ErrBadRequest.Because("reason: %d bytes; the limit is %d", len(in.Reason), maxCancelReason)
		return 0, model.Build{}, refusal
	}
	reason := strings.Join(strings.Fields(store.Text(in.Reason, maxCancelReason)), " ")
	b, err := a.mark(r, `UPDATE forge.builds SET cancelled_by = $2, cancel_reason = nullif($3, '')
		WHERE id = $1 AND finished_at IS NULL AND cancelled_by IS NULL`, reason)
	if err == nil && b.CancelledBy == "" {
		err = b.CheckCancel()
	}
	return http.StatusOK, b, err
}
