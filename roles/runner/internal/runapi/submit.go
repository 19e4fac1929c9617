// This file stores a run in one transaction. Any daemon may do that without a fence, because no leader owns these rows.

package runapi

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"net/http"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster/access"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/runner/internal/gateway"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// ErrKeyReused (FY-RUN-002) means that the caller has already used the idempotency key for a different run specification.
var ErrKeyReused = &access.Fault{
	Status: http.StatusConflict, Code: "FY-RUN-002", Message: "the idempotency key belongs to another run specification",
	Hint: "use a new key for a new run",
}

// ErrSpec (FY-RUN-001) means that a run's specification is invalid. The message names the field.
var ErrSpec = &access.Fault{
	Status: http.StatusUnprocessableEntity, Code: "FY-RUN-001", Message: "the run specification is refused",
	Hint: "correct the named field and submit again",
}

const insertRunSQL = `
INSERT INTO forge.runs (id, name, idempotency_key, request_digest, queue, source, submitted_by, admitted_by, rerun_of, concurrency)
VALUES ($1, $2, nullif($3, ''), $4, $5, $6, $7, nullif($8, ''), nullif($9, ''), $10)
ON CONFLICT (submitted_by, idempotency_key) DO NOTHING`

const insertGateSQL = `INSERT INTO forge.gated_runs (run_id, group_key, cancels) SELECT id, $2, $3 FROM forge.runs WHERE id = $1`

// request is a submitted run, before the policy modules have checked or changed it.
type request struct {
	spec        model.RunSpec // valid and normalized
	key         string
	confinement model.Confinement
	protection  model.Protection
	rerun       model.Rerun
	reused      map[string]bool // the jobs that the rerun does not repeat
}

// queueGate adds a statement to b that marks the run as needing the scheduler's attention before it starts. That applies
// to a run in a concurrency group, and to a rerun that reuses earlier results. For any other run it does nothing.
func (r request) queueGate(b *pgx.Batch, run string, c *model.Concurrency) {
	switch {
	case c != nil:
		b.Queue(insertGateSQL, run, r.confinement.GroupScope+"\n"+c.Group, c.Cancel)
	case r.rerun.Partial():
		b.Queue(insertGateSQL, run, nil, false)
	}
}

// Submit stores a run and its jobs on behalf of the context's caller, and returns the run's ID. If that caller has
// already submitted the same specification with the same key, it returns the first run's ID, and created is false. It
// fails with ErrSpec, ErrKeyReused or a database error.
func Submit(ctx context.Context, db gateway.Database, spec model.RunSpec, key string) (id string, created bool, err error) {
	if err := spec.Validate(); err != nil {
		return "", false, ErrSpec.Because("%v", err)
	}
	spec = spec.Normalized()
	return insertRun(ctx, store.FenceIn(ctx), db, request{spec: spec, key: key}, spec, "")
}

// insertRun stores a run. spec is the request as modified by the admission modules, and must be valid.
// revision identifies the version of those modules.
func insertRun(
	ctx context.Context, fence store.Fence, db gateway.Database, r request, spec model.RunSpec, revision string,
) (id string, created bool, err error) {
	key, caller := r.key, submitter(ctx)
	r.confinement.CacheScope = cmp.Or(r.confinement.CacheScope, "caller:"+caller)
	spec = r.confinement.Apply(spec).Normalized()
	if err := checkKey(key); err != nil {
		return "", false, err
	}
	ids := ulid.Monotonic(rand.Reader, 0)
	newID := func() string { return ulid.MustNew(ulid.Now(), ids).String() } // MustNew cannot panic here, because crypto/rand never fails.
	id = newID()
	digest, err := r.digest()
	if err != nil {
		return "", false, fmt.Errorf("submit: %w", err)
	}
	jobs, err := columnsOf(spec, r, newID)
	if err != nil {
		return "", false, fmt.Errorf("submit: %w", err)
	}
	var source []byte // nil is stored as NULL, which means that the run has no source
	if spec.Source != "" {
		d, err := artifactmodel.ParseDigest(spec.Source)
		if err != nil {
			return "", false, ErrSpec.Because("source: %v", err)
		}
		source = d.Bytes()
	}

	var found string
	var stored []byte
	err = db.Batch(ctx, func(b *pgx.Batch) {
		fence.Queue(b)
		b.Queue(insertRunSQL, id, spec.Name, key, digest, spec.Queue, source, caller, revision, r.rerun.Of, spec.Concurrency).
			Exec(func(tag pgconn.CommandTag) error {
				created = tag.RowsAffected() == 1
				return nil
			})
		jobs.queueInsert(b, id, spec.Queue)
		r.queueGate(b, id, spec.Concurrency)
		b.Queue(`SELECT id, request_digest FROM forge.runs WHERE id = $1 OR submitted_by = $3 AND idempotency_key = nullif($2, '')`, id, key, caller).
			QueryRow(func(row pgx.Row) error { return row.Scan(&found, &stored) })
	})
	switch {
	case err != nil:
		return "", false, fmt.Errorf("submit: %w", err)
	case string(stored) != string(digest):
		return "", false, ErrKeyReused
	}
	return found, created, nil
}
