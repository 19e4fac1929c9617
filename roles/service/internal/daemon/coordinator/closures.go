// This file stops an application for the switch of its data, and starts it again with the version that fits.

package coordinator

import (
	"context"
	"errors"
	"net/http"

	"github.com/jackc/pgx/v5"
	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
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
	err = fenced(func(b *pgx.Batch) { query.Structs(b, &fitting, record.WasLiveSQL, e.Name, version, e.Since) })
	if err != nil {
		return err
	}
	start := func(request record.Request) error {
		request.By = record.ByRestore
		return r.requestNext(ctx, g, e, request)
	}
	if len(fitting) > 0 {
		revision, err := r.revision(ctx, g, e, version)
		if err == nil {
			err = start(e.Returning(e.DeployRequest(revision), fitting[0]))
		}
		if !isLasting(err) && query.State(err) != record.ReleaseDeleted {
			return err
		}
		r.Logger.Warn("cannot start the version that fits the restored data",
			"environment", e.Name, "version", version, "err", err)
	}
	if mayStay {
		return start(e.RollbackRequest(*e.Served))
	}
	stop := e.StopForClosure()
	stop.By = record.ByUndo
	return r.requestNext(ctx, g, e, stop)
}

// isLasting reports whether an error is a refusal that a retry cannot change.
func isLasting(err error) bool {
	fault, ok := errors.AsType[*access.Fault](err)
	return ok && fault.Status < http.StatusInternalServerError
}
