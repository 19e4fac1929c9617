// This file carries undos out. Package undo decides each step.

package coordinator

import (
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/undo"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// undoReading says when the facts of an undo were last read.
type undoReading struct {
	changes uint64
	at      time.Time
}

// startUndoStep lets a worker advance an undo, unless it is still doing so. Its facts take many statements to read, so
// without an event they are read only once in each polling interval.
func (r *run) startUndoStep(ctx context.Context, g cluster.RoleGuard, u *record.Undo, changes uint64) {
	maps.DeleteFunc(r.undos, func(_ string, last undoReading) bool { return time.Since(last.at) >= poll })
	if last, found := r.undos[u.Environment]; found && last.changes == changes {
		return
	}
	term := undo.Term{Generation: uint64(g.Generation()), Since: r.clock.Since()}
	r.workers.Plan(ctx, key{environment: u.Environment, job: "undo"}, false, func() loop.Work {
		r.undos[u.Environment] = undoReading{changes, time.Now()}
		return func(ctx, _ context.Context) error { return r.advanceUndo(ctx, g, u, term) }
	})
}

func (r *run) advanceUndo(ctx context.Context, g cluster.RoleGuard, u *record.Undo, term undo.Term) error {
	facts, err := undo.Read(func(fill func(*pgx.Batch)) error { return r.Store.Fenced(ctx, g, fill) }, u)
	if err != nil {
		return fmt.Errorf("read the state of the undo: %w", err)
	}
	change, changed := undo.Advance(u, facts, term)
	if !changed {
		return nil
	}
	if change.New == nil || change.New.Progress.Phase != u.Progress.Phase {
		r.Before(u.Environment, model.Phase("after undo "+u.Progress.Phase))
	}
	err = r.Store.Fenced(ctx, g, change.Queue)
	if query.State(err) == record.UndoChanged { // The next step sees the new record.
		return nil
	}
	if err != nil {
		return fmt.Errorf("store a step of the undo: %w", err)
	}
	r.Bus.Notify(events.Rollouts)
	if done := change.Finished; done != nil {
		r.Logger.Info("an undo has ended", "environment", u.Environment, "undo", done.Progress.ID,
			"version", done.Version, "outcome", done.Progress.Outcome, "reason", done.Progress.Failure)
	}
	return nil
}
