// This file implements the loop that schedules tasks. It stores what package plan decides, and the rollout loop then lists the resulting commands in the hosts'
// orders.

package coordinator

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/plan"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
)

// taskRun holds the state of the task loop from its start until it stops.
type taskRun struct {
	*Coordinator
	workers  *workers
	clock    loop.Clock
	prunedAt time.Time
	settled  map[string]string // settled maps each environment to the last taskOutline.Version for which planning produced no changes.
}

// taskOutline is a short summary of an environment's tasks. The coordinator uses it to decide whether it must read the whole environment.
type taskOutline struct {
	Name    string
	Version string // Version changes whenever the tasks may have changed. It is derived from the live rollout and the backup settings.
	Due     bool   // true if a command is unfinished, or a scheduled task is due
}

const taskOutlinesSQL = `
SELECT name, CASE WHEN deleted THEN '' ELSE coalesce(live, '') || coalesce(settings->>'backup', '') END,
       name IN (SELECT environment FROM forge.commands WHERE finished_at IS NULL
                UNION ALL SELECT environment FROM forge.task_schedules WHERE next_at <= (SELECT coordination.clock()))
       OR name IN (` + record.RestoresExternalSQL + `)
       OR ` + record.BaseDueSQL + `
       OR ` + record.InterimDueSQL + ` IS TRUE
       OR ` + record.OwesBackupsSQL + ` IS TRUE
  FROM forge.environments WHERE NOT deleted OR name IN (
       SELECT environment FROM forge.task_schedules UNION ALL SELECT environment FROM forge.commands WHERE finished_at IS NULL)`

// seenInFutureSQL resets last-seen times that lie in the future because the clock ran ahead. Otherwise those hosts would never count as absent.
const seenInFutureSQL = `
UPDATE forge.hosts SET last_seen = coordination.clock()
 WHERE name IN (SELECT name FROM forge.hosts WHERE last_seen > coordination.clock() FOR NO KEY UPDATE SKIP LOCKED)`

func (r *taskRun) step(ctx context.Context, g cluster.RoleGuard) (next time.Duration, err error) {
	view := r.View()
	fenced := func(fill func(*pgx.Batch)) error { return r.Store.Fenced(ctx, g, fill) }
	var now time.Time
	var outlines []taskOutline
	err = fenced(func(b *pgx.Batch) {
		query.Row(b, &now, `SELECT coordination.clock()`)
		query.Structs(b, &outlines, taskOutlinesSQL)
	})
	if err != nil {
		return 0, err
	}
	if r.clock.Observe(now) && len(outlines) > 0 {
		r.settled = nil // every schedule is planned again
		if err := fenced(func(b *pgx.Batch) { b.Queue(seenInFutureSQL) }); err != nil {
			r.clock = loop.Clock{} // Reset the clock tracker, so that the next iteration retries this statement.
			return 0, err
		}
	}
	if time.Since(r.prunedAt) >= pruneEvery {
		r.prunedAt = time.Now()
		r.workers.Start(ctx, key{job: "retention"}, func(ctx, _ context.Context) error {
			return r.Store.Fenced(ctx, g, func(b *pgx.Batch) { b.Queue(pruneCommandsSQL, r.Retention, keptCommands) })
		})
	}
	if len(outlines) == 0 {
		return idlePoll, nil
	}
	var due []string
	settled, versions := make(map[string]string, len(outlines)), make(map[string]string, len(outlines))
	for _, o := range outlines {
		versions[o.Name] = o.Version
		if version, known := r.settled[o.Name]; o.Due || !known || version != o.Version {
			due = append(due, o.Name)
		} else {
			settled[o.Name] = version
		}
	}
	snapshots, err := record.ReadAtLeast(fenced, due, len(outlines))
	if err != nil {
		return 0, err
	}
	for _, s := range snapshots {
		for _, p := range planners(g, view, s, r.clock.Since()) {
			delete(settled, p.Name)
			k, inFlight := key{environment: p.Name}, len(p.Commands) > 0
			r.workers.Plan(ctx, k, inFlight, func() loop.Work {
				if changes := p.CommandChanges(); !changes.Empty() {
					return func(ctx, _ context.Context) error { return r.storeCommands(ctx, g, p.Name, changes) }
				}
				settled[p.Name] = versions[p.Name]
				return nil
			})
			r.workers.Await(k)
		}
	}
	r.settled = settled
	r.workers.storeFailures(ctx, g)
	return poll, nil
}

func (r *taskRun) storeCommands(ctx context.Context, g cluster.RoleGuard, environment string, changes plan.CommandChanges) error {
	if err := r.Store.Fenced(ctx, g, func(b *pgx.Batch) { queueCommands(b, environment, changes) }); err != nil {
		return fmt.Errorf("store a change to tasks: %w", err)
	}
	r.noteChange()
	r.Bus.Notify(events.Happens)
	return nil
}

const (
	updateCommandSQL = `
UPDATE forge.commands SET (state, host, offered_at, exit_code, reason, log) = ($4, $5, $6, $7, $8, $9),
       finished_at = CASE WHEN $4 NOT IN ('waiting', 'running') THEN coordination.clock() END
 WHERE id = $1 AND state = $2 AND lease_until IS NOT DISTINCT FROM $3`
	addCommandSQL = `
INSERT INTO forge.commands (id, environment, task, due_at, requested_by, state, reason, finished_at)
VALUES ($1, $2, $3, $4, $5, $6, $7, CASE WHEN $6 = 'missed' THEN coordination.clock() END) ON CONFLICT ON CONSTRAINT commands_due_once DO NOTHING`
	scheduleSQL = `
INSERT INTO forge.task_schedules VALUES ($1, $2, $3, $4, $5, $6, $7)
ON CONFLICT (environment, task) DO UPDATE SET (cron, zone, next_at, generation, unsure_until) = ($3, $4, $5, $6, $7)`
	// lastBackupSQL keeps the times that only the coordinator knows, because a host lists the snapshots without them.
	lastBackupSQL = `
UPDATE forge.environments SET last_backup = $2, snapshots = coalesce((
  SELECT jsonb_agg(jsonb_strip_nulls(jsonb_build_object('requested_at', known->'requested_at', 'stored_at', known->'stored_at'))
                   || listed ORDER BY place)
    FROM jsonb_array_elements($3) WITH ORDINALITY AS l (listed, place)
    LEFT JOIN LATERAL (SELECT known FROM jsonb_array_elements(snapshots) known
                        WHERE known->>'id' = listed->>'id' LIMIT 1) k ON true), snapshots)
 WHERE name = $1`
	// pruneCommandsSQL deletes the rows of old commands. It keeps each task's latest execution, whose result doctor reports. It also
	// keeps a row until its scheduled time has passed. Otherwise a task that ran early because of a wrong clock would run again.
	pruneCommandsSQL = `
DELETE FROM forge.commands WHERE id IN (
  SELECT id FROM (SELECT id, due_at, finished_at, row_number() OVER (PARTITION BY environment, task ORDER BY ordinal DESC) AS place FROM forge.commands) c
   WHERE finished_at IS NOT NULL AND NOT coalesce(due_at > coordination.clock() - interval '10 min', false)
     AND (place > $2 OR place > 1 AND $1::interval > interval '0' AND finished_at < coordination.clock() - $1::interval) LIMIT 5000)`
	keptCommands = 200 // how many finished runs are kept for each task
)

func queueCommands(b *pgx.Batch, environment string, c plan.CommandChanges) {
	for _, u := range c.Updated {
		b.Queue(updateCommandSQL, u.ID, u.Was, u.Lease, u.State, u.Host, u.OfferedAt, u.ExitCode, u.Reason, u.Log)
	}
	for _, s := range c.Rewound {
		b.Queue(`DELETE FROM forge.commands WHERE (environment, task) = ($1, $2) AND state = 'missed' AND due_at >= $3`, environment, s.Task, s.NextAt)
	}
	for _, a := range c.Added {
		if a.DueAt == nil {
			b.Queue(record.RequestBackupSQL, a.ID, environment, a.Task, a.Request, record.ByRestore)
			continue
		}
		b.Queue(addCommandSQL, a.ID, environment, a.Task, a.DueAt, record.BySchedule, a.State, a.Reason)
	}
	for _, s := range c.Schedules {
		b.Queue(scheduleSQL, environment, s.Task, s.Cron, s.Zone, s.NextAt, s.Generation, s.UnsureUntil)
	}
	if c.Backup != nil {
		b.Queue(lastBackupSQL, environment, c.Backup, c.Snapshots)
	}
	if c.Removed != nil {
		b.Queue(`DELETE FROM forge.task_schedules WHERE environment = $1 AND task = ANY ($2)`, environment, c.Removed)
	}
}
