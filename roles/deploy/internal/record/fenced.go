// This file has the deployment coordinator's SQL statements. Each method is one transaction, which succeeds only while the coordinator's epoch is current.

package record

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// maxCause limits the length of a deployment's failure message, in bytes.
const maxCause = 4096

// Work lists the targets (requests to deploy a bundle) that the coordinator must handle.
type Work struct {
	Open []model.Target // the requests whose deployment has started but not finished
	Next *model.Target  // the newest request that is waiting to be deployed

	Rolling *model.Target  // the rolling deployment of a daemon binary that is in progress
	Images  []model.Target // the daemon binaries that are waiting to be deployed, oldest first
}

// Scan returns the deployment requests that are in progress or ready to start.
func (db DB) Scan(ctx context.Context, g cluster.RoleGuard) (w Work, err error) {
	err = db.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		b.Queue(targetsSQL + `WHERE t.kind IN ('modules', 'image') AND t.id IN (
			SELECT target_id FROM forge.deployments WHERE phase <> 'done' UNION ALL
			SELECT id FROM forge.deploy_targets WHERE state = 'built') ORDER BY t.seq`).Query(func(rows pgx.Rows) error {
			found, err := pgx.CollectRows(rows, pgx.RowTo[model.Target])
			for _, t := range found {
				switch {
				case t.State == model.Rolling:
					w.Rolling = &t
				case t.Image != "":
					w.Images = append(w.Images, t)
				case t.State == model.Built:
					w.Next = &t
				default:
					w.Open = append(w.Open, t)
				}
			}
			return err
		})
	})
	return w, err
}

// supersedeSQL marks every waiting deployment request as superseded if a newer request exists, even
// one that has already started. That matters when the older request's transaction commits late.
const supersedeSQL = `
UPDATE forge.deploy_targets SET state = 'superseded', cause = 'a newer target was promoted'
 WHERE state = 'built' AND kind = 'modules'
   AND seq < (SELECT max(seq) FROM forge.deploy_targets WHERE kind = 'modules' AND (abort_requested_by IS NULL OR state <> 'refused'))`

// Refuse moves a deployment request that has not been started to a final state.
func (db DB) Refuse(ctx context.Context, g cluster.RoleGuard, target string, state model.State, code model.Code, cause string) error {
	return db.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		b.Queue(`UPDATE forge.deploy_targets SET state = $2, code = $3, cause = $4 WHERE id = $1 AND state = 'built'`,
			target, state, code, store.Text(cause, maxCause))
		b.Queue(supersedeSQL)
	})
}

const claimSQL = `
WITH claimed AS (UPDATE forge.deploy_targets SET state = 'deploying' WHERE id = $1 AND state = 'built' RETURNING id)
INSERT INTO forge.deployments (id, target_id, prior_revision, nodes, changed_modules, phase, steps, expires_at)
SELECT $2, id, $3, $4, $5, 'prepare', CASE WHEN $7 THEN '[]' ELSE jsonb_build_array(jsonb_build_object('phase', 'prepare', 'at', coordination.clock())) END,
       coordination.clock() + $6::bigint * interval '1 millisecond'
  FROM claimed`

const concludeSQL = `SELECT forge.deploy_conclude($1, $2, $3, $4, $5, $6, $7)`

// Claim starts the deployment d for the request t, if t is still waiting and is the newest request. It marks
// t as deploying, and stores d. A forced request also goes live and gets its receipt in the same transaction.
func (db DB) Claim(ctx context.Context, g cluster.RoleGuard, t model.Target, d model.Deployment, tokenTTL time.Duration) (claimed bool, err error) {
	err = db.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		b.Queue(supersedeSQL)
		b.Queue(claimSQL, t.ID, d.ID, d.Prior, d.Nodes, d.Changed, tokenTTL.Milliseconds(), t.Forced).Exec(affected(&claimed))
		if t.Forced {
			b.Queue(concludeSQL, d.ID, model.Live, "", "", "{}", model.CanaryNotRun, false)
		}
	})
	return claimed, err
}

// Standing is the stored status of a deployment in progress.
type Standing struct {
	State     model.State
	AbortedBy string // "" unless an abort was requested
}

// Advance stores the phase that the coordinator is about to run.
func (db DB) Advance(ctx context.Context, g cluster.RoleGuard, deployment string, p model.Phase) (s Standing, err error) {
	err = db.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		b.Queue(`UPDATE forge.deployments SET phase = $2,
			steps = CASE WHEN $2 IN (phase, 'done') THEN steps ELSE steps || jsonb_build_object('phase', $2::text, 'at', coordination.clock()) END
			WHERE id = $1 AND phase <> 'done'`, deployment, p)
		queueStanding(b, deployment, &s)
	})
	return s, err
}

func queueStanding(b *pgx.Batch, deployment string, s *Standing) {
	b.Queue(`SELECT t.state, coalesce(t.abort_requested_by, '') FROM forge.deploy_targets t JOIN forge.deployments d ON d.target_id = t.id
		WHERE d.id = $1`, deployment).
		QueryRow(func(row pgx.Row) error { return row.Scan(&s.State, &s.AbortedBy) })
}

// Verdict holds the fields of a deployment's receipt that the coordinator decides.
type Verdict struct {
	Outcome          model.State
	Code             model.Code
	Cause            string
	Nodes            map[fsm.NodeID]model.NodeOutcome
	Canary           model.Canary
	RollbackVerified bool
}

// Conclude writes a deployment's outcome and receipt, and returns the resulting status. The status can differ from
// v.Outcome in two cases: a node marked the deployment as timed out, or someone aborted it before it went live.
func (db DB) Conclude(ctx context.Context, g cluster.RoleGuard, deployment string, v Verdict) (s Standing, err error) {
	err = db.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		b.Queue(concludeSQL, deployment, v.Outcome, v.Code, store.Text(v.Cause, maxCause), v.Nodes, v.Canary, v.RollbackVerified)
		queueStanding(b, deployment, &s)
	})
	return s, err
}
