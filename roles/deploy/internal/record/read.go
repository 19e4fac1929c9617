// Package record stores targets (requests to deploy a bundle), deployments and receipts in PostgreSQL. The methods that take a guard are the coordinator's,
// and any daemon may call the others.
package record

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// DB reads and writes the deployment tables.
type DB struct{ Store *store.Store }

// These queries return rows as JSON, because the columns have the same names as the model's JSON fields.
const (
	bareTargetSQL = `to_jsonb(t) - 'manifest'`
	targetsSQL    = `
SELECT ` + bareTargetSQL + ` || jsonb_build_object('deployment', to_jsonb(d), 'receipt', to_jsonb(r),
       'rolling_steps', (SELECT jsonb_agg(s ORDER BY s.seq) FROM forge.rolling_steps s WHERE s.deployment_id = d.id))
  FROM forge.deploy_targets t LEFT JOIN forge.deployments d ON d.target_id = t.id LEFT JOIN forge.deploy_receipts r ON r.target_id = t.id `
	isLiveSQL     = `t.state = 'live' AND t.kind = 'modules'`
	newestLiveSQL = ` FROM forge.deploy_targets t WHERE ` + isLiveSQL + ` ORDER BY t.seq DESC LIMIT 1`
)

func (db DB) targets(ctx context.Context, where string, args ...any) ([]model.Target, error) {
	rows, err := db.Store.Query(ctx, targetsSQL+where, args...)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowTo[model.Target])
}

// first returns the first target, or nil if there is none.
func first(targets []model.Target, err error) (*model.Target, error) {
	if err != nil || len(targets) == 0 {
		return nil, err
	}
	return &targets[0], nil
}

// List returns the deployment requests whose sequence number is lower than "before", newest first. If "before" is 0, it starts at the newest.
func (db DB) List(ctx context.Context, before int64, limit int) ([]model.Target, error) {
	return db.targets(ctx, `WHERE $1::bigint = 0 OR t.seq < $1 ORDER BY t.seq DESC LIMIT $2`, before, limit)
}

// Find returns at most two deployment requests whose id, or whose deployment's id, begins with prefix.
func (db DB) Find(ctx context.Context, prefix string) ([]model.Target, error) {
	return db.targets(ctx, `WHERE starts_with(t.id, $1) OR d.id = $1 LIMIT 2`, prefix)
}

// Live returns the deployment request whose bundle the fleet should run, or nil if nothing was ever deployed.
func (db DB) Live(ctx context.Context) (*model.Target, error) {
	return first(db.targets(ctx, `WHERE `+isLiveSQL+` ORDER BY t.seq DESC LIMIT 1`))
}

// Pending returns the deployment request that is in progress, or else the newest one that is waiting, or nil if there is neither.
func (db DB) Pending(ctx context.Context) (*model.Target, error) {
	return first(db.targets(ctx, `WHERE t.state IN ('built', 'deploying', 'rolling') ORDER BY t.state = 'built', t.seq DESC LIMIT 1`))
}

// Predecessor returns the deployment request to go back to if the given live one is rolled back, or nil
// if there is none. It picks the most recent earlier request that went live with a different revision.
func (db DB) Predecessor(ctx context.Context, live model.Target) (*model.Target, error) {
	return first(db.targets(ctx, `WHERE `+isLiveSQL+` AND t.seq < $1 AND t.revision <> $2 ORDER BY t.seq DESC LIMIT 1`, live.Seq, live.Revision))
}

// Manifest returns the manifest of a deployment request's bundle. It returns the zero Manifest if t is nil or deploys no modules.
func (db DB) Manifest(ctx context.Context, t *model.Target) (bundle.Manifest, error) {
	if t == nil || t.Revision == "" {
		return bundle.Manifest{}, nil
	}
	var text []byte
	if err := db.Store.QueryRow(ctx, `SELECT manifest FROM forge.deploy_targets WHERE id = $1`, t.ID).Scan(&text); err != nil {
		return bundle.Manifest{}, err
	}
	return bundle.ParseManifest(text)
}

// Authority is the deployment state from one consistent read of the database. A node uses it to decide whether it is ready.
type Authority struct {
	Live      model.Target           // zero when the fleet has never deployed
	Deploying string                 // id of the deployment in flight, if any
	Expired   bool                   // whether the tokens of the deployment in flight have expired, by the database's clock
	States    map[string]model.State // the state of each deployment that the caller asked about
}

const authoritySQL = `
SELECT coalesce((SELECT ` + bareTargetSQL + newestLiveSQL + `), '{}'), coalesce(f.id, ''), coalesce(f.expired, false),
       (SELECT coalesce(jsonb_object_agg(d.id, t.state), '{}')
          FROM forge.deployments d JOIN forge.deploy_targets t ON t.id = d.target_id WHERE d.id = ANY ($1))
  FROM (SELECT) one LEFT JOIN (
       SELECT d.id, d.expires_at <= coordination.clock() AS expired
         FROM forge.deploy_targets t JOIN forge.deployments d ON d.target_id = t.id WHERE t.state = 'deploying') f ON true`

// Authority reads the live revision, the deployment in flight, and the states of the given deployments.
func (db DB) Authority(ctx context.Context, deployments []string) (a Authority, err error) {
	err = db.Store.QueryRow(ctx, authoritySQL, deployments).Scan(&a.Live, &a.Deploying, &a.Expired, &a.States)
	return a, err
}

// Expire marks a deployment as failed if its tokens have expired, and reports whether this call changed it.
func (db DB) Expire(ctx context.Context, deployment string) (ended bool, err error) {
	err = db.Store.QueryRow(ctx, `SELECT forge.deploy_expire($1)`, deployment).Scan(&ended)
	return ended, err
}

// Request is a new request to deploy a bundle.
type Request struct {
	Identity         bundle.Identity
	Manifest         bundle.Manifest
	Rollback, Forced bool
	By, Key          string // the caller and its idempotency key, which may be empty
}

const promoteSQL = `
INSERT INTO forge.deploy_targets (id, revision, manifest_sha256, repository, source_sha, build_id, modules,
  manifest, rollback, forced, requested_by, idempotency_key, image, kind)
VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, nullif($12, ''), nullif($13, ''), CASE $13 WHEN '' THEN 'modules' ELSE 'image' END)
ON CONFLICT (requested_by, idempotency_key) DO NOTHING`

// Promote stores a request to deploy a bundle, in the state "built". If the caller has used the idempotency key before, it returns the earlier request
// instead.
func (db DB) Promote(ctx context.Context, r Request) (t *model.Target, created bool, err error) {
	id, i := ulid.Make().String(), r.Identity
	var image bundle.Digest
	if r.Manifest.IsImage() {
		image = r.Manifest.Image
	}
	var manifest []byte
	if i.Revision != "" {
		manifest = r.Manifest.Canonical()
	}
	_, err = db.Store.Exec(ctx, promoteSQL, id, i.Revision, i.Manifest, i.Repository, i.SourceSHA, i.BuildID,
		r.Manifest.Names(), manifest, r.Rollback, r.Forced, r.By, r.Key, image)
	if err != nil {
		return nil, false, fmt.Errorf("store the deployment request: %w", err)
	}
	t, err = first(db.targets(ctx, `WHERE t.id = $1 OR t.requested_by = $2 AND t.idempotency_key = $3`, id, r.By, r.Key))
	if t == nil {
		return nil, false, store.ErrUnknown.Wrap(err, "the deployment request was stored, but cannot be read back")
	}
	return t, t.ID == id, nil
}

// Abort cancels a deployment request that has not been started, or asks the coordinator to roll back one that has. It returns false if the request is
// already in a final state.
func (db DB) Abort(ctx context.Context, target, by string) (accepted bool, err error) {
	err = db.Store.Batch(ctx, func(b *pgx.Batch) {
		b.Queue(`UPDATE forge.deploy_targets SET abort_requested_by = coalesce(abort_requested_by, $2)
			WHERE id = $1 AND state IN ('built', 'deploying', 'rolling')`, target, by).Exec(affected(&accepted))
		b.Queue(`UPDATE forge.deploy_targets SET state = 'refused', code = $2, cause = 'aborted by ' || abort_requested_by
			WHERE id = $1 AND state = 'built'`, target, model.CodeAborted)
	})
	return accepted, err
}

func affected(some *bool) func(pgconn.CommandTag) error {
	return func(tag pgconn.CommandTag) error {
		*some = tag.RowsAffected() > 0
		return nil
	}
}
