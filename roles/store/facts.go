// This file reads the coordination state in the database, which the reconciler compares with the committed view.

package store

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/reconcile"
	"github.com/forgeyard/forgeyard/fsm"
)

// locksSQL lists the advisory locks that are currently held on the roles' fences. Their classid is 1180237825 (0x46590001). See coordination.fence.
const locksSQL = `
SELECT l.objid::int, l.pid, extract(epoch FROM coordination.clock() - coalesce(a.xact_start, coordination.clock()))::float8
  FROM pg_locks l JOIN pg_stat_activity a ON a.pid = l.pid
 WHERE l.locktype = 'advisory' AND l.classid = 1180237825 AND l.granted
   AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())`

const staleSQL = `
SELECT count(*) FROM forge.dispatch d, coordination.fence f
 WHERE d.state = 'open' AND f.role = 1 AND (d.generation, d.epoch) < (f.generation, f.epoch)`

// maintenanceSQL reads the cluster's maintenance state from the newest maintenance event that a leader
// has written. PostgreSQL stores that state nowhere else.
const maintenanceSQL = `
SELECT e.data->>'state', (e.data->>'epoch')::bigint FROM coordination.events e, coordination.cluster c
 WHERE e.id > 'maintenance/' AND e.id < 'maintenance/~' AND (e.data->>'generation')::bigint = c.generation ORDER BY 2 DESC LIMIT 1`

// CoordinationFacts reads the database state that the reconciler compares with Raft's. That includes each role's stored epochs, the
// fence locks currently held, and the maintenance state. It also includes job dispatches that an earlier scheduler left undelivered.
func (s *Store) CoordinationFacts(ctx context.Context) (reconcile.Facts, error) {
	stored, err := s.HighestEpochs(ctx)
	if err != nil {
		return reconcile.Facts{}, err
	}
	facts := reconcile.Facts{Epochs: make(map[fsm.Role]health.StoredEpochs, len(stored))}
	for role, at := range stored {
		facts.Epochs[role] = health.StoredEpochs{Fence: health.Stamp(at.Fence), Rows: health.Stamp(at.Rows)}
	}
	err = s.Batch(ctx, func(b *pgx.Batch) {
		b.Queue(locksSQL).Query(func(rows pgx.Rows) error {
			var held reconcile.HeldLock
			var seconds float64
			_, err := pgx.ForEachRow(rows, []any{&held.Role, &held.PID, &seconds}, func() error {
				held.Held = time.Duration(seconds * float64(time.Second))
				facts.Locks = append(facts.Locks, held)
				return nil
			})
			return err
		})
		b.Queue(staleSQL).QueryRow(func(row pgx.Row) error { return row.Scan(&facts.StaleDispatches) })
		b.Queue(maintenanceSQL).Query(func(rows pgx.Rows) error {
			var recorded reconcile.RecordedMaintenance
			var state string
			_, err := pgx.ForEachRow(rows, []any{&state, &recorded.Epoch}, func() error {
				// Ignore an unknown maintenance state. A newer version of Forgeyard may have recorded it.
				if recorded.State.UnmarshalText([]byte(state)) == nil {
					facts.Maintenance = &recorded
				}
				return nil
			})
			return err
		})
	})
	if err != nil {
		return reconcile.Facts{}, fmt.Errorf("read the coordination state from the database: %w", err)
	}
	return facts, nil
}
