// The loop of rollouts.

package coordinator

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// run is one run of the loop.
type run struct {
	*Coordinator
	workers *workers
	since   time.Time
	focus   focus
	used    bool // there has been an environment

	// While their workers run, only those may use the following fields.
	prunedAt time.Time
	alarms   alarms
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
		if r.since.IsZero() {
			r.since = s.Now
		}
		r.workers.failUnreadable(ctx, s)
		for _, p := range planners(g, view, s, r.since) {
			inFlight := p.Running != nil || p.Waiting != nil
			if inFlight {
				next = busyPoll
			}
			r.workers.Plan(ctx, key{environment: p.Name}, inFlight, func() loop.Work { return r.plan(ctx, g, p) })
			if p.changed != nil && !p.awaitsHosts { // the next phase may be due at once
				r.workers.Await(key{environment: p.Name})
			}
		}
	}
	r.workers.storeFailures(ctx, g)
	if !all { // the wake-up may have been for another environment
		return busyPoll, nil
	}
	s := snapshots[0]
	if k := (key{job: "alarms"}); !r.workers.Busy(k) && view.Feature >= fsm.Feature4 && s.Now.Sub(r.alarms.judgedAt).Abs() >= judgeEvery {
		r.workers.Start(ctx, k, func(ctx, _ context.Context) error { return r.raiseAlarms(ctx, g, s) })
	}
	if k := (key{job: "retention"}); !r.workers.Busy(k) && time.Since(r.prunedAt) >= pruneEvery {
		r.workers.Start(ctx, k, func(ctx, _ context.Context) error { return r.prune(ctx, g, s) })
	}
	return next, nil
}

// plan returns the work that takes an environment's next step, or nil if there is nothing to store.
func (r *run) plan(ctx context.Context, g cluster.RoleGuard, p *planner) loop.Work {
	e := p.Environment
	if p.wantsRollback() {
		return func(ctx, _ context.Context) error {
			defer r.rolloutsWake.Notify()
			return r.rollBack(ctx, g, e)
		}
	}
	if p.wantsNewAddresses() {
		return func(ctx, _ context.Context) error { return r.restartWithNewAddresses(ctx, g, e, len(p.hosts)) }
	}
	due, _ := p.Course(p.now())
	r.workers.Plan(ctx, key{environment: e.Name, job: "follow"}, false, func() loop.Work { // reading a release can be slow
		if !due || p.gated {
			return nil
		}
		return func(ctx, _ context.Context) error { return r.follow(ctx, g, *e, lastOrdinal(e)) }
	})
	// The planner changes its environment, and other workers read the snapshot.
	p.Environment = new(*e)
	p.Waiting = slices.Clone(e.Waiting)
	if e.Running != nil {
		p.Running = new(*e.Running)
	}
	p.advance()
	orders, done := p.orders()
	p.awaitsHosts = orders != nil && p.Running != nil && p.Running.Progress.Phase != model.Revert
	p.homeChanged = !reflect.DeepEqual(p.Home, e.Home)
	if p.changed == nil && orders == nil && done == nil && !p.homeChanged {
		return nil
	}
	return func(ctx, _ context.Context) error { return r.storeStep(ctx, g, p, orders, done) }
}

const stampSQL = `
INSERT INTO forge.host_orders (environment, host, wanted) SELECT $1, o.host, o.wanted FROM jsonb_to_recordset($2) AS o(host text, wanted jsonb)
ON CONFLICT (host, environment) DO UPDATE
   SET (wanted, generation, epoch, seq, stamped_at) = (excluded.wanted, excluded.generation, excluded.epoch, excluded.seq, excluded.stamped_at)`

// storeStep stores what was planned for an environment, with the orders that follow from it.
func (r *run) storeStep(ctx context.Context, g cluster.RoleGuard, p *planner, orders []newOrder, done []string) error {
	if p.receipt != nil {
		r.Before(p.Name, "")
	} else if p.changed != nil && p.Running != nil {
		for _, x := range p.changed {
			if x.ID == p.Running.ID && x.Progress.Phase != p.Running.Progress.Phase {
				r.Before(p.Name, x.Progress.Phase)
			}
		}
		r.Before(p.Name, p.Running.Progress.Phase)
	}
	err := r.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		query.PlanOnce(b)
		if p.receipt != nil && p.receipt.Outcome == model.Live { // lock this row first, in the same order as a request does
			b.Queue(`UPDATE forge.environments SET live = $2 WHERE name = $1`, p.Name, p.LiveID)
		}
		if p.homeChanged {
			b.Queue(`UPDATE forge.environments SET home = $2 WHERE name = $1`, p.Name, p.Home)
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
		return fmt.Errorf("store a step of the rollout: %w", err)
	}
	r.Bus.Notify(events.HostOrders)
	if p.homeChanged {
		r.rolloutsWake.Notify() // other environments may use its address
	}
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
	return nil
}
