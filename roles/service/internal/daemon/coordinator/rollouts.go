// The loop of rollouts.

package coordinator

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// run is one run of the loop.
type run struct {
	*Coordinator
	follows  *loop.Pool[string] // reading a release can be slow
	since    time.Time
	prunedAt time.Time
	focus    focus
	alarms   alarms
	used     bool // there has been an environment
}

func (r *run) step(ctx context.Context, g cluster.RoleGuard) (next time.Duration, err error) {
	view := r.View()
	if view.Feature < fsm.Feature3 {
		return idlePoll, nil
	}
	fenced := func(fill func(*pgx.Batch)) error { return r.Store.Fenced(ctx, g, fill) }
	if !r.used {
		if err := fenced(func(b *pgx.Batch) { query.Row(b, &r.used, `SELECT EXISTS (SELECT FROM forge.environments)`) }); err != nil || !r.used {
			return idlePoll, err
		}
	}
	snapshots, all, err := r.focus.read(fenced)
	if err != nil {
		return 0, err
	}
	next = poll
	for _, s := range snapshots {
		soon, err := r.stepEach(ctx, g, view, s)
		if err != nil {
			return 0, err
		}
		next = min(next, soon)
	}
	if !all { // the wake-up may have been for another environment
		return min(next, busyPoll), nil
	}
	return next, errors.Join(r.raiseAlarms(ctx, g, snapshots[0]), r.prune(ctx, g, snapshots[0]))
}

// stepEach takes the next step of each environment of a snapshot.
func (r *run) stepEach(ctx context.Context, g cluster.RoleGuard, view cluster.View, s record.Snapshot) (next time.Duration, err error) {
	if r.since.IsZero() {
		r.since = s.Now
	}
	next = poll
	for _, p := range planners(g, view, s, r.since) {
		e := p.Environment
		if e.Running != nil || e.Waiting != nil {
			next = min(next, busyPoll)
		}
		stored, err := r.advance(ctx, g, p)
		switch {
		case g.Check() != nil:
			return 0, errors.Join(err, g.Check())
		case err != nil: // an error in one environment must not stop the others
			r.Logger.Warn("a step of a rollout was not stored, and will be retried", "environment", e.Name, "err", err)
		case stored:
			next = 0
		}
	}
	return next, nil
}

const stampSQL = `
INSERT INTO forge.host_orders (environment, host, wanted) SELECT $1, o.host, o.wanted FROM jsonb_to_recordset($2) AS o(host text, wanted jsonb)
ON CONFLICT (host, environment) DO UPDATE
   SET (wanted, generation, epoch, seq, stamped_at) = (excluded.wanted, excluded.generation, excluded.epoch, excluded.seq, excluded.stamped_at)`

// advance stores an environment's next step with the orders that follow from it, and reports whether a rollout changed.
func (r *run) advance(ctx context.Context, g cluster.RoleGuard, p *planner) (bool, error) {
	if p.wantsRollback() {
		return true, r.rollBack(ctx, g, p.Environment)
	}
	if due, _ := p.Course(p.now()); due && !p.gated {
		e := *p.Environment
		e.Waiting = slices.Clone(e.Waiting) // the planner changes them
		if e.Running != nil {
			e.Running = new(*e.Running)
		}
		seen := lastOrdinal(&e)
		r.follows.Start(ctx, e.Name, func(ctx, _ context.Context) error { return r.follow(ctx, g, e, seen) })
	}
	p.advance()
	orders, done := p.orders()
	if p.changed == nil && orders == nil && done == nil {
		return false, nil
	}
	if p.receipt != nil {
		r.Before(p.Name, "")
	} else if p.changed != nil && p.Running != nil {
		r.Before(p.Name, p.Running.Progress.Phase)
	}
	err := r.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		if p.receipt != nil && p.receipt.Outcome == model.Live { // lock this row first, in the same order as a request does
			b.Queue(`UPDATE forge.environments SET live = $2 WHERE name = $1`, p.Name, p.LiveID)
		}
		for _, x := range p.changed {
			b.Queue(`UPDATE forge.rollouts SET state = $2, progress = $3, number = nullif($4::bigint, 0) WHERE id = $1`, x.ID, x.State, x.Progress, x.Number)
		}
		if p.receipt != nil {
			b.Queue(`INSERT INTO forge.rollout_receipts VALUES ($1, $2)`, p.receipt.Rollout, p.receipt)
		}
		if orders != nil {
			b.Queue(stampSQL, p.Name, orders)
		}
		if done != nil {
			b.Queue(`DELETE FROM forge.host_orders WHERE environment = $1 AND host = ANY ($2)`, p.Name, done)
			b.Queue(forgetSQL, p.Name, done)
		}
	})
	if err != nil {
		return false, err
	}
	r.Bus.Notify(events.HostOrders)
	if p.receipt != nil {
		r.tasksWake.Notify() // the live revision may have other tasks
	}
	for _, x := range p.changed {
		if x.State.Final() {
			r.rollouts.WithLabelValues(string(x.State)).Inc()
			r.Logger.Info("a rollout has ended", "environment", p.Name, "rollout", x.ID,
				"version", x.Revision.Version, "state", x.State, "reason", x.Progress.Reason)
		}
	}
	return p.changed != nil, nil
}
