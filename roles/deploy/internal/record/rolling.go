// This file stores the state of rolling deployments.

package record

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// LiveImage returns the newest deployment of a daemon binary that went live, or nil if there is none.
func (db DB) LiveImage(ctx context.Context) (*model.Target, error) {
	return first(db.targets(ctx, `WHERE t.state = 'live' AND t.kind = 'image' ORDER BY t.seq DESC LIMIT 1`))
}

// Pause pauses a rolling deployment before its next node. `by` names the operator who asked; if it is empty, Pause resumes the
// deployment instead. It returns false if the deployment has finished, or deploys policy modules instead of a daemon binary.
func (db DB) Pause(ctx context.Context, target, by string) (accepted bool, err error) {
	tag, err := db.Store.Exec(ctx, `UPDATE forge.deploy_targets SET paused_by = nullif($2, '')
		WHERE id = $1 AND kind = 'image' AND state IN ('built', 'rolling')`, target, by)
	return tag.RowsAffected() > 0, err
}

// ClaimRolling starts a waiting deployment of a daemon binary. It sets the request's state to
// "rolling", which authorises the daemons to run that binary.
func (db DB) ClaimRolling(ctx context.Context, g cluster.RoleGuard, target string, d model.Deployment) error {
	return db.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		b.Queue(`
WITH claimed AS (UPDATE forge.deploy_targets SET state = 'rolling' WHERE id = $1 AND state = 'built' RETURNING id)
INSERT INTO forge.deployments (id, target_id, prior_revision, nodes, changed_modules, phase, expires_at)
SELECT $2, id, '', $3, '{}', 'rolling', coordination.clock() FROM claimed`, target, d.ID, d.Nodes)
	})
}

// AddStep stores a step and its event, before the step is carried out.
func (db DB) AddStep(ctx context.Context, g cluster.RoleGuard, t model.Target, s model.RollingStep) error {
	return db.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		b.Queue(`INSERT INTO forge.rolling_steps (deployment_id, seq, node, name, action, previous, was_drained, outcome, code, cause)
			VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10)`,
			t.Deployment.ID, len(t.RollingSteps)+1, s.Node.String(), s.Name, s.Action, s.Previous,
			s.WasDrained, s.Outcome, s.Code, store.Text(s.Cause, maxCause))
		b.Queue(`INSERT INTO forge.outbox (kind, data)
			VALUES ('deploy.step', jsonb_build_object('subject', 'deploy/' || $1, 'node', $2::text, 'action', $3::text))`,
			t.ID, s.Name, s.Action)
	})
}

// ConcludeRolling stores the outcome and the receipt of a rolling deployment. A pending abort request
// overrides a successful outcome in v, and the deployment then stays in the state "rolling".
func (db DB) ConcludeRolling(ctx context.Context, g cluster.RoleGuard, deployment string, v Verdict) (s Standing, err error) {
	err = db.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		b.Queue(concludeSQL, deployment, v.Outcome, v.Code, store.Text(v.Cause, maxCause), v.Nodes, v.Canary, v.RollbackVerified)
		// Mark the deployment as done at once, because a rolling deployment has no finalize phase.
		b.Queue(`UPDATE forge.deployments SET phase = 'done', steps = '[]' WHERE id = $1 AND phase = 'finalize'`, deployment)
		queueStanding(b, deployment, &s)
	})
	return s, err
}
