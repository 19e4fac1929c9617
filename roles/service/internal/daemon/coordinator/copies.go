// This file takes the steps of previews and of staging copies. Package copies decides each.

package coordinator

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/copies"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// expireEvery is how often previews that are at rest are looked at.
const expireEvery = 20 * time.Second

// copyScan is the state of the worker for previews. While that runs, nothing else may use it.
type copyScan struct {
	changes uint64
	at      time.Time
	isBusy  bool
	hasRun  bool
}

// startCopyScan starts that worker if it may have something to do.
func (r *run) startCopyScan(ctx context.Context, g cluster.RoleGuard, all []record.Snapshot, changes uint64) {
	k, scan := key{job: "previews"}, &r.copyScan
	hasCopy := slices.ContainsFunc(all, func(s record.Snapshot) bool {
		return slices.ContainsFunc(s.Environments, func(e *record.Environment) bool { return e.Settings.CopyOf != "" })
	})
	if r.workers.Busy(k) || !hasCopy && !scan.isBusy && scan.hasRun {
		return
	}
	if since := time.Since(scan.at); changes != scan.changes || since >= expireEvery || scan.isBusy &&
		since >= busyPoll {
		r.workers.Start(ctx, k, func(ctx, _ context.Context) error {
			*scan = copyScan{changes: changes, at: time.Now(), isBusy: true, hasRun: true}
			return r.scanCopies(ctx, g)
		})
	}
}

func (r *run) scanCopies(ctx context.Context, g cluster.RoleGuard) (failure error) {
	var all []copies.Copy
	var now time.Time
	err := r.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		copies.Queue(b, &all, "")
		query.Row(b, &now, `SELECT coordination.clock()`)
	})
	if err != nil || access.Deployment.BlockedBy(r.View().Maintenance) {
		return err
	}
	r.copyScan.isBusy = false
	for _, c := range all {
		_, isBusy := c.Step()
		r.copyScan.isBusy = r.copyScan.isBusy || isBusy
		if err := r.advanceCopy(ctx, g, c, now); err != nil {
			failure = errors.Join(failure, fmt.Errorf("the copy %s: %w", c.Name, err))
		}
	}
	return failure
}

// outcomeSQL selects the state of a rollout or a command.
const outcomeSQL = `
SELECT finished_at, state = 'live', coalesce(progress->>'reason', state),
       coalesce((SELECT receipt->>'warning' FROM forge.rollout_receipts WHERE rollout_id = $1), '')
  FROM forge.rollouts WHERE id = $1 UNION ALL
SELECT finished_at, state = 'succeeded', coalesce(reason, state), ''
  FROM forge.commands WHERE id = $1`

func (r *run) advanceCopy(ctx context.Context, g cluster.RoleGuard, c copies.Copy, now time.Time) error {
	fenced := func(fill func(*pgx.Batch)) error { return r.Store.Fenced(ctx, g, fill) }
	facts := copies.Facts{Now: now}
	step, isBusy := c.Step()
	if isBusy {
		var outcomes []copies.Outcome
		if err := fenced(func(b *pgx.Batch) {
			query.Structs(b, &outcomes, outcomeSQL,
				c.Present().Pending)
		}); err != nil {
			return err
		}
		s, err := record.Read(fenced, step.Environment)
		if err = errors.Join(err, s.Unreadable[step.Environment]); err != nil {
			return err
		}
		facts.Outcome, facts.Environment = append(outcomes, copies.Outcome{})[0], append(s.Environments, nil)[0]
		if e := facts.Environment; e != nil {
			present, _ := s.Place(e, e.Settings.Hosts)
			facts.HasHost = s.Host(step.Host).Present || step.Host == "" && len(present) > 0
		}
	}
	next, move := c.Advance(facts)
	if move == copies.Wait && (next == c.Progress || c.State() == model.CopyAbsent) {
		return nil
	}
	id := ulid.Make().String()
	write, err := r.writeOf(ctx, g, c, facts.Environment, move, id)
	if fault, ok := errors.AsType[*access.Fault](err); ok && fault.Status < http.StatusInternalServerError &&
		!next.Erases {
		next, write = c.Fail(access.Advise(fault)), func(*pgx.Batch) {}
	} else if err != nil {
		return err
	} else if move == copies.Begin {
		next.Pending = id
	}
	next.Failure = store.Text(next.Failure, 4000)
	r.Before(c.Name, model.Phase(fmt.Sprintf("preview %s %d %d", step.Kind, next.Done, move)))
	defer r.Bus.Notify(events.Rollouts)
	return fenced(func(b *pgx.Batch) {
		// After a newer request, this progress is not that request's, so it counts for nothing.
		b.Queue(`UPDATE forge.copies SET progress = $2 WHERE name = $1`, c.Name, next)
		write(b)
	})
}

// unusedReleasesSQL deletes the releases that previews of the project $1 no longer run, and that are not about to.
const unusedReleasesSQL = `
SELECT forge.delete_release(project, version, false, 'previews') FROM forge.releases
 WHERE project = $1 AND version LIKE '%` + model.PreviewSuffix + `' AND deleted_at IS NULL
   AND created_at < coordination.clock() - interval '6 hours' ORDER BY ordinal`

// writeOf returns the statements of a move. A new rollout or command gets the given id.
func (r *run) writeOf(
	ctx context.Context, g cluster.RoleGuard, c copies.Copy, e *record.Environment, move copies.Move, id string,
) (func(*pgx.Batch), error) {
	switch step, _ := c.Step(); {
	case move == copies.Wait:
		return func(*pgx.Batch) {}, nil
	case move == copies.Abort:
		return func(b *pgx.Batch) {
			for _, open := range e.Open() {
				record.QueueAbort(b, open.ID, c.Wanted.By)
			}
		}, nil
	case move == copies.Delete:
		return func(b *pgx.Batch) {
			b.Queue(record.DeleteSQL, e.Name)
			if record.QueueForget(b, e.Name, c.Wanted.Returns); !c.IsStaging() {
				b.Queue(unusedReleasesSQL, e.Settings.Project())
			}
		}, nil
	case step.Kind == copies.Place:
		home := record.HomeRequest{
			ID: id, Host: step.Host, Replaces: e.Home.Number, Generation: uint64(g.Generation()),
		}
		return func(b *pgx.Batch) {
			b.Queue(`UPDATE forge.environments SET home_request = $2 WHERE name = $1`, e.Name, home)
		}, nil
	case step.Kind == copies.Seed:
		return func(b *pgx.Batch) {
			b.Queue(record.RequestBackupSQL, id, e.Name, model.PreviewSeedTask, record.CommandRequest{}, c.Wanted.By)
		}, nil
	case step.Command() != nil:
		run := record.CommandRequest{ExecRequest: model.ExecRequest{
			Run: step.Command(), Timeout: model.Duration(time.Minute),
		}}
		return func(b *pgx.Batch) {
			b.Queue(record.RequestCommandSQL, id, e.Name, "", run, copies.Server(e, step.Host), c.Wanted.By, "")
		}, nil
	default:
		request, err := r.RequestFor(ctx, step)
		request.ID, request.By = id, c.Wanted.By
		return request.Queue, err
	}
}
