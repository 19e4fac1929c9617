// This file implements the loop that drives rollouts.

package coordinator

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/lineage"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/plan"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// run holds the state of the rollout loop from its start until it stops.
type run struct {
	*Coordinator
	workers *workers
	clock   loop.Clock
	history loop.Clock // like clock, but an outage restarts it only once
	readAt  time.Time  // when the loop last read the database, by this machine's clock
	focus   focus
	undos   map[string]undoReading // by application
	used    bool                   // true once the loop has seen an environment or a public domain name for the console

	// Each of the following fields belongs to one worker. While that worker runs, nothing else may use the field.
	prunedAt time.Time
	alarms   alarms
	copyScan copyScan
}

// redialTime is a host's longest pause between two attempts to connect.
const redialTime = 5 * time.Second

const usedSQL = `SELECT EXISTS (SELECT FROM forge.environments) OR EXISTS (SELECT FROM forge.domains) OR EXISTS (SELECT FROM forge.host_orders)`

func (r *run) step(ctx context.Context, g cluster.RoleGuard) (next time.Duration, err error) {
	view, changes := r.View(), r.changes.Load()
	fenced := func(fill func(*pgx.Batch)) error { return r.Store.Fenced(ctx, g, fill) }
	if r.used = r.used || r.ConsoleName != ""; !r.used {
		if err := fenced(func(b *pgx.Batch) { query.Row(b, &r.used, usedSQL) }); err != nil || !r.used {
			return idlePoll, err
		}
	}
	snapshots, all, err := r.focus.read(fenced)
	if err != nil {
		return 0, err
	}
	next = poll
	// An outage of PostgreSQL disconnects the hosts, so afterwards they get the patience of a new coordinator.
	if r.Store.HadOutage(redialTime) {
		r.clock = loop.Clock{}
	}
	// A request from before an outage may have come back with a restore, but one from just after it is new.
	if r.Store.HadOutage(time.Since(r.readAt)) {
		r.history = loop.Clock{}
	}
	r.readAt = time.Now()
	for _, s := range snapshots {
		if r.Store.HadOutage(record.ReconnectTime) {
			s.MarkUnknown()
		}
		r.clock.Observe(s.Now)
		r.history.Observe(s.Now)
		r.workers.failUnreadable(ctx, s)
		term := termOf(g, view, r.clock.Since())
		term.Unbroken = r.history.Since()
		for _, p := range plan.Each(s, term) {
			inFlight := p.Running != nil || p.Waiting != nil
			if inFlight && !awaitsData(p.Running) {
				next = busyPoll
			}
			if p.Undo.IsCoordinated() {
				r.startUndoStep(ctx, g, p.Undo, changes)
			}
			mayContinue := false
			r.workers.Plan(ctx, key{environment: p.Name}, inFlight, func() (work loop.Work) {
				work, mayContinue = r.plan(ctx, g, p)
				return work
			})
			if mayContinue {
				r.workers.Await(key{environment: p.Name})
			}
		}
	}
	r.startCopyScan(ctx, g, snapshots, changes)
	r.workers.storeFailures(ctx, g)
	if !all { // Only some environments were read. Poll again soon, in case the loop was woken for one of the others.
		return busyPoll, nil
	}
	s := snapshots[0]
	r.workers.Plan(ctx, key{job: "console"}, false, func() loop.Work { return r.planConsole(g, view, s) })
	if k := (key{job: "alarms"}); !r.workers.Busy(k) && s.Now.Sub(r.alarms.judgedAt).Abs() >= judgeEvery {
		r.workers.Start(ctx, k, func(ctx, _ context.Context) error { return r.raiseAlarms(ctx, g, s) })
	}
	if k := (key{job: "retention"}); !r.workers.Busy(k) && time.Since(r.prunedAt) >= pruneEvery {
		r.workers.Start(ctx, k, func(ctx, _ context.Context) error { return r.prune(ctx, g, s) })
	}
	return next, nil
}

// awaitsData reports whether a rollout waits for a download or for an undo. That takes long, and its end wakes the
// loop. The rollout may be nil.
func awaitsData(r *record.Rollout) bool {
	return r != nil && (r.Progress.Phase == model.Fetch || r.Progress.Phase == model.Hold && r.PartOfUndo())
}

// plan returns the work for an environment's next step, or nil if nothing needs to be written to the
// database. For the second result, see plan.Step.MayContinue.
func (r *run) plan(ctx context.Context, g cluster.RoleGuard, p *plan.Planner) (_ loop.Work, mayContinue bool) {
	e := p.Environment
	if p.WantsToStop() {
		return func(ctx, _ context.Context) error { return r.requestNext(ctx, g, e, e.StopForClosure()) }, false
	}
	if p.WantsToReturn() {
		return func(ctx, _ context.Context) error { return r.startAgain(ctx, g, e) }, false
	}
	if p.WantsRollback() {
		return func(ctx, _ context.Context) error {
			defer r.rolloutsWake.Notify()
			return r.rollBack(ctx, g, e)
		}, false
	}
	if restart, due := p.AddressRestart(); due {
		return func(ctx, _ context.Context) error {
			defer r.rolloutsWake.Notify()
			restart.ID = ulid.Make().String()
			return r.Store.Fenced(ctx, g, restart.Queue)
		}, false
	}
	r.workers.Plan(ctx, key{environment: e.Name, job: "follow"}, false, func() loop.Work { // Use a separate worker, because reading a release can be slow.
		if !p.WantsToFollow() {
			return nil
		}
		return func(ctx, _ context.Context) error { return r.follow(ctx, g, *e, e.LastOrdinal()) }
	})
	step := p.Step()
	if step.Empty() {
		return nil, false
	}
	return func(ctx, _ context.Context) error { return r.storeStep(ctx, g, step) }, step.MayContinue()
}

const stampSQL = `
INSERT INTO forge.host_orders (environment, host, wanted) SELECT $1, o.host, o.wanted FROM jsonb_to_recordset($2) AS o(host text, wanted jsonb)
ON CONFLICT (host, environment) DO UPDATE
   SET (wanted, generation, epoch, seq, stamped_at) = (excluded.wanted, excluded.generation, excluded.epoch, excluded.seq, excluded.stamped_at)`

// boundMeanwhile is the SQLSTATE with which a plan.Binding is refused.
const boundMeanwhile = "FY620"

// storeStep stores the result of one planning step for an environment, together with the resulting orders for its hosts.
func (r *run) storeStep(ctx context.Context, g cluster.RoleGuard, step plan.Step) error {
	e := step.After
	if step.Receipt != nil {
		r.Before(e.Name, "")
	} else if step.Rollouts != nil && e.Running != nil {
		for _, x := range step.Rollouts {
			if x.ID == e.Running.ID && x.Progress.Phase != e.Running.Progress.Phase {
				r.Before(e.Name, x.Progress.Phase)
			}
		}
		r.Before(e.Name, e.Running.Progress.Phase)
	}
	err := r.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		query.PlanOnce(b)
		// Lock the environment's row first, so that locks are taken in the same order as when a rollout is requested.
		if step.Receipt != nil && step.Receipt.Outcome == model.Live {
			b.Queue(`UPDATE forge.environments SET live = $2 WHERE name = $1`, e.Name, e.LiveID)
		}
		if step.Variables != nil {
			step.Variables.Queue(b, e.Name)
		}
		if x := step.Binding; x != nil {
			b.Queue(`SELECT forge.bind_digest($1, $2)`, x.Rollout, x.Digest)
		}
		if step.HomeChanged {
			b.Queue(`UPDATE forge.environments SET home = $2 WHERE name = $1`, e.Name, e.Home)
		}
		if x := step.Narrowed; x != nil {
			b.Queue(`UPDATE forge.rollouts SET progress = $2 WHERE id = $1`, x.ID, x.Progress)
		}
		for _, x := range step.Rollouts {
			b.Queue(`UPDATE forge.rollouts SET state = $2, progress = $3, number = nullif($4::bigint, 0) WHERE id = $1`, x.ID, x.State, x.Progress, x.Number)
		}
		if step.Receipt != nil {
			b.Queue(`INSERT INTO forge.rollout_receipts VALUES ($1, $2)`, step.Receipt.Rollout, step.Receipt)
			if step.Receipt.Action == model.Restore && step.Receipt.Outcome == model.Live {
				restoredMessage(*step.Receipt, e.Home.Host).queue(b)
			}
		}
		// Mark a rollout's backups as Extra. Retention counts those separately, so that frequent rollouts cannot displace the scheduled backups.
		for _, x := range step.Backups {
			request := record.CommandRequest{Extra: model.IsBackupTask(x.Task)}
			if x.Task == model.BackupPointTask {
				request.Note = lineage.MarkOf(e.Name, e.Running.ID, x.Version, false)
			}
			b.Queue(record.RequestBackupSQL, x.Command, x.Environment, x.Task, request, e.Running.RequestedBy)
		}
		if step.Orders != nil {
			b.Queue(stampSQL, e.Name, step.Orders)
		}
		if step.Done != nil {
			b.Queue(`DELETE FROM forge.host_orders WHERE environment = $1 AND host = ANY ($2)`, e.Name, step.Done)
			b.Queue(forgetSQL, e.Name, step.Done)
		}
	})
	if query.State(err) == boundMeanwhile { // The next step sees the other digest.
		return nil
	}
	if err != nil {
		return fmt.Errorf("store a step of the rollout: %w", err)
	}
	r.Bus.Notify(events.HostOrders)
	if step.HomeChanged || step.Receipt != nil && step.Receipt.Action == model.Restore {
		r.rolloutsWake.Notify() // Other environments may depend on this one's address, or wait for its restore.
	}
	if step.Receipt != nil || step.Backups != nil || e.Running.RestoresExternal() {
		r.tasksWake.Notify() // Wake the task loop, because the live revision may have different tasks, or a backup may need a host.
	}
	for _, x := range step.Rollouts {
		if x.PartOfUndo() {
			r.noteChange()
		}
		if x.State.Final() {
			r.rollouts.WithLabelValues(string(x.State)).Inc()
			r.Logger.Info("a rollout has finished", "environment", e.Name, "rollout", x.ID,
				"version", x.Revision.Version, "state", x.State, "reason", x.Progress.Reason)
		}
	}
	return nil
}
