// This file stops an application for the switch of its data, and starts it again with the version that fits.

package coordinator

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/lineage"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
)

// requestNext stores a request, unless the environment has had another since it was read.
func (r *run) requestNext(ctx context.Context, g cluster.RoleGuard, e *record.Environment, next record.Request) error {
	defer r.rolloutsWake.Notify()
	next.ID, next.Unless = ulid.Make().String(), new(e.LastOrdinal())
	return r.Store.Fenced(ctx, g, next.Queue)
}

// startAgain ends the stop of an application whose closure is over.
func (r *run) startAgain(ctx context.Context, g cluster.RoleGuard, e *record.Environment) error {
	fenced := func(fill func(*pgx.Batch)) error { return r.Store.Fenced(ctx, g, fill) }
	h, err := lineage.Read(fenced, e.EffectiveSettings())
	if err != nil {
		return err
	}
	version, mayStay := h.AfterRestore(e.Live.RequestedAt)
	var fitting []record.Rollout
	err = fenced(func(b *pgx.Batch) { query.Structs(b, &fitting, wasLiveSQL, e.Name, version, e.Since) })
	if err != nil {
		return err
	}
	start := func(from record.Rollout) error {
		request := e.RollbackRequest(from)
		request.By = record.ByRestore
		return r.requestNext(ctx, g, e, request)
	}
	if len(fitting) > 0 {
		if err := start(fitting[0]); query.State(err) != record.ReleaseDeleted {
			return err
		}
	}
	if mayStay {
		return start(*e.Served)
	}
	stop := e.StopForClosure()
	stop.By = record.ByUndo
	return r.requestNext(ctx, g, e, stop)
}
