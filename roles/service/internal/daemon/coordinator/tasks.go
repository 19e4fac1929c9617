// The loop of tasks. It stores what commands.go plans, and the loop of rollouts then names the commands in the hosts' orders.

package coordinator

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
)

// taskRun is one run of the loop.
type taskRun struct {
	*Coordinator
	since    time.Time
	prunedAt time.Time
	planned  map[string]string // by environment: the live rollout whose tasks have their schedules
}

// taskOutline has the few facts that tell whether a step must read the whole environment.
type taskOutline struct {
	Name, Live string
	Due        bool // a command is open, or a task's time has come
}

const taskOutlinesSQL = `
SELECT name, CASE WHEN deleted THEN '' ELSE coalesce(live, '') END,
       name IN (SELECT environment FROM forge.commands WHERE finished_at IS NULL
                UNION ALL SELECT environment FROM forge.task_schedules WHERE next_at <= (SELECT coordination.clock()))
  FROM forge.environments WHERE NOT deleted OR name IN (
       SELECT environment FROM forge.task_schedules UNION ALL SELECT environment FROM forge.commands WHERE finished_at IS NULL)`

func (r *taskRun) step(ctx context.Context, g cluster.RoleGuard) (next time.Duration, err error) {
	view := r.View()
	if view.Feature < fsm.Feature3 {
		return idlePoll, nil
	}
	fenced := func(fill func(*pgx.Batch)) error { return r.Store.Fenced(ctx, g, fill) }
	var outlines []taskOutline
	err = fenced(func(b *pgx.Batch) {
		if r.since.IsZero() {
			query.Row(b, &r.since, `SELECT coordination.clock()`)
		}
		if time.Since(r.prunedAt) >= pruneEvery {
			r.prunedAt = time.Now()
			b.Queue(pruneCommandsSQL, r.Retention, keptCommands)
		}
		query.Structs(b, &outlines, taskOutlinesSQL)
	})
	if err != nil || len(outlines) == 0 {
		return idlePoll, err
	}
	var due []string
	planned := make(map[string]string, len(outlines))
	for _, o := range outlines {
		if live, known := r.planned[o.Name]; o.Due || !known || live != o.Live {
			due = append(due, o.Name)
		}
		planned[o.Name] = o.Live
	}
	snapshots, err := record.ReadAtLeast(fenced, due, len(outlines))
	if err != nil {
		return 0, err
	}
	next = poll
	for _, s := range snapshots {
		for _, p := range planners(g, view, s, r.since) {
			if p.planCommands(); p.commands.empty() {
				continue
			}
			switch err := fenced(func(b *pgx.Batch) { p.commands.queue(b, p.Name) }); {
			case g.Check() != nil:
				return 0, errors.Join(err, g.Check())
			case err != nil: // an error in one environment must not stop the others
				r.Logger.Warn("a change to tasks was not stored, and will be retried", "environment", p.Name, "err", err)
				delete(planned, p.Name)
			default:
				r.rolloutsWake.Notify()
				r.Bus.Notify(events.Happens)
				next = 0
			}
		}
	}
	r.planned = planned
	return next, nil
}
