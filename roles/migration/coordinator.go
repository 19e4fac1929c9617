// This file implements the MigrationCoordinator, which runs the first unfinished step while it holds the cluster-wide lock ClusterMigration.

package migration

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/migrations"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	"github.com/forgeyard/forgeyard/roles/internal/scope"
	"github.com/forgeyard/forgeyard/roles/migration/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

const (
	idlePoll    = time.Minute      // the polling interval when idle; each poll checks the role's epoch, and makes up for a lost notification
	blockedPoll = 5 * time.Second  // the polling interval while a member or a setting blocks a step
	failedPause = 30 * time.Second // the pause before a failed step is retried
	// batchPause is the pause between two batches of a backfill, so that PostgreSQL can serve the fleet's other work.
	batchPause = 10 * time.Millisecond

	defaultBatch    = 1000
	scopeTimeout    = 5 * time.Second
	contractTimeout = 10 * time.Minute
	maxError        = 4096
)

// Role returns the specification of the MigrationCoordinator role.
func (s *System) Role() actors.RoleSpec {
	db := s.cfg.Store
	return actors.RoleSpec{
		Role: fsm.MigrationCoordinator, Raise: db.RaiseFence, Reconcile: s.reconcile,
		Loops: []actors.Loop{loop.Config{
			Name: "migrate", Step: s.step, Wake: s.wake, Writable: db.Writable, Logger: s.cfg.Logger,
			Retry: time.Second, Patience: contractTimeout + time.Minute,
		}.Loop()},
	}
}

// records holds the state of the migration steps, as read from PostgreSQL.
type records struct {
	steps   map[string]model.Progress
	rolling bool // a rolling deployment is in flight
}

const recordsSQL = `
SELECT (SELECT coalesce(jsonb_object_agg(name, s), '{}') FROM coordination.migration_steps s), EXISTS (SELECT
  FROM forge.deploy_targets WHERE state = 'rolling')`

func (r *records) queue(b *pgx.Batch) {
	b.Queue(recordsSQL).QueryRow(func(row pgx.Row) error { return row.Scan(&r.steps, &r.rolling) })
}

// next returns the first unfinished step.
func (s *System) next(r records) (Step, bool) {
	for _, step := range s.cfg.Steps {
		if r.steps[step.Name].FinishedAt == nil {
			return step, true
		}
	}
	return Step{}, false
}

// reconcile only reports the state when the role starts. It has nothing to repair, because a batch and its progress commit together.
func (s *System) reconcile(ctx context.Context, g cluster.RoleGuard) (string, error) {
	var r records
	if err := s.cfg.Store.Fenced(ctx, g, r.queue); err != nil {
		return "", err
	}
	if step, found := s.next(r); found {
		return fmt.Sprintf("step %s is next; %d batches are done", step.Name, r.steps[step.Name].Batches), nil
	}
	return "no migration step is pending", nil
}

func (s *System) step(ctx context.Context, g cluster.RoleGuard) (time.Duration, error) {
	var r records
	if err := s.cfg.Store.Fenced(ctx, g, r.queue); err != nil {
		return 0, err
	}
	step, found := s.next(r)
	progress := r.steps[step.Name]
	if !found || step.Kind == model.Contract && progress.RequestedBy == "" {
		return idlePoll, s.scope().Release(ctx, g)
	}
	if len(s.obstacles(step, s.askMembers(ctx), r.rolling)) > 0 {
		return blockedPoll, s.scope().Release(ctx, g)
	}
	if err := s.scope().Hold(ctx, g); err != nil {
		return 0, err
	}
	var err error
	if step.Kind == model.Backfill {
		err = s.backfill(ctx, g, step, progress.LastKey)
	} else if guard, refused := cluster.AwaitMaintenanceGuard(ctx, s.cfg.Coordination, time.Now, cluster.MigrateCluster, fsm.NodeID{}); refused != nil {
		return 0, refused
	} else {
		err = s.contract(ctx, g, guard, step)
	}
	if err == nil || g.Check() != nil {
		return batchPause, err
	}
	// Retry the step instead of returning the error. An error would make this node give up the role, and
	// the same step would then fail on the next node.
	s.cfg.Logger.Warn("a migration step failed and will be retried", "step", step.Name, "error", err)
	unstored := errors.Join(s.cfg.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		b.Queue(ensureSQL, step.Name)
		b.Queue(`UPDATE coordination.migration_steps SET error = $2, epoch = coordination.fenced_epoch() WHERE name = $1 AND finished_at IS NULL`,
			step.Name, store.Text(err.Error(), maxError))
	}), s.scope().Release(ctx, g))
	if unstored != nil {
		return failedPause, unstored
	}
	return failedPause, loop.Tolerated(fmt.Errorf("step %s: %w", step.Name, err))
}

const ensureSQL = `INSERT INTO coordination.migration_steps (name) VALUES ($1) ON CONFLICT DO NOTHING`

// batchSQL runs one batch and records its progress in the same statement. If last_key was changed
// concurrently, the statement deliberately fails by writing a NULL, which also rolls back the batch.
const batchSQL = `
WITH batch AS (%s
), result AS (SELECT count(*) AS n, (SELECT key::text AS text FROM batch ORDER BY batch.key DESC LIMIT 1) AS last FROM batch)
UPDATE coordination.migration_steps SET last_key = CASE WHEN last_key = $1::text THEN coalesce(result.last, last_key) END,
       batches = batches + least(result.n, 1), rows_done = rows_done + result.n, error = '', epoch = coordination.fenced_epoch(),
       finished_at = CASE WHEN result.n = 0 THEN coordination.clock() END
  FROM result WHERE name = $3`

// finishedSQL writes the event and the audit row of a step that this transaction has finished.
const finishedSQL = `
WITH step AS (SELECT * FROM coordination.migration_steps WHERE name = $1 AND finished_at IS NOT NULL),
     event AS (INSERT INTO forge.outbox (kind, data) SELECT 'migration.finished',
       jsonb_build_object('subject', 'migration/' || name, 'rows', rows_done) FROM step)
INSERT INTO coordination.audit (at, actor, action, target, outcome, detail, node, epoch)
SELECT finished_at, coalesce(requested_by, 'MigrationCoordinator'), 'migration.finish', 'migration/' || name, 'done', $2, $3, epoch FROM step`

func (s *System) backfill(ctx context.Context, g cluster.RoleGuard, step Step, after string) error {
	return s.cfg.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		b.Queue(ensureSQL, step.Name)
		b.Queue(fmt.Sprintf(batchSQL, step.SQL), after, cmp.Or(step.BatchSize, defaultBatch), step.Name)
		b.Queue(finishedSQL, step.Name, step.Kind, g.Owner().String())
	})
}

// contract runs a migration step that drops obsolete parts of the schema. Only the database's owner may do that,
// so it opens a separate connection, and runs a fenced transaction there. It is safe to retry after a commit with
// an unknown outcome. The retry waits for the lock on the step's row, which then shows whether the step committed.
func (s *System) contract(ctx context.Context, g cluster.RoleGuard, guard cluster.MaintenanceGuard, step Step) error {
	if s.cfg.OwnerDSN == "" {
		return errors.New("postgres.owner is not set on the daemon that coordinates migrations; a contract step needs it to drop old parts of the schema")
	}
	ctx, cancel := context.WithTimeout(ctx, contractTimeout)
	defer cancel()
	conn, err := migrations.Connect(ctx, s.cfg.OwnerDSN)
	if err != nil {
		return err
	}
	defer conn.Close(context.WithoutCancel(ctx))
	defer s.cfg.Bus.Notify(events.Happens)
	return pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{IsoLevel: pgx.ReadCommitted}, func(tx pgx.Tx) error {
		// Limit the wait for locks, because DDL that waits for a lock blocks every other statement on its table.
		if _, err := tx.Exec(ctx, `SET LOCAL lock_timeout = '1s'`); err != nil {
			return err
		}
		if _, err := tx.Exec(ctx, `SELECT coordination.fence($1, $2, $3)`, int16(g.Role()), int64(g.Generation()), int64(g.Epoch())); err != nil {
			return err
		}
		claimed, err := tx.Exec(ctx,
			`UPDATE coordination.migration_steps SET finished_at = coordination.clock(), error = '', epoch = coordination.fenced_epoch()
			WHERE name = $1 AND finished_at IS NULL`, step.Name)
		if err != nil || claimed.RowsAffected() == 0 {
			return err
		}
		if _, err := tx.Exec(ctx, step.SQL); err != nil {
			return err
		}
		if f := step.Floor; f != (Floor{}) {
			if _, err := tx.Exec(ctx, `INSERT INTO coordination.schema_floor AS f VALUES ($1, $2, $3) ON CONFLICT (module)
				DO UPDATE SET version = $2, oldest_build = $3 WHERE f.version < $2`, f.Module, f.Version, f.Build); err != nil {
				return err
			}
		}
		if _, err = tx.Exec(ctx, finishedSQL, step.Name, step.Kind, g.Owner().String()); err != nil {
			return err
		}
		return guard.Check() // Commit only if this process still holds the exclusive right to migrate.
	})
}

func (s *System) scope() scope.Holder {
	return scope.Holder{Scope: fsm.ClusterMigration, Operations: s.cfg.Scopes, View: s.cfg.Coordination.View, Timeout: scopeTimeout}
}
