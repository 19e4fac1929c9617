// This file builds the rollouts that the coordinator requests itself: the rollback after a failed
// watch period, and the deployments of a channel under `follow`.

package coordinator

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/attempt"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// rollBack requests a rollback on all hosts, after one host has switched back to the previous revision by itself.
func (r *run) rollBack(ctx context.Context, g cluster.RoleGuard, e *record.Environment) error {
	var prior []record.Rollout
	err := r.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		query.Structs(b, &prior, record.RolloutsSQL+`WHERE r.id = $1`, e.Live.Progress.Prior)
	})
	if err != nil || len(prior) == 0 {
		return errors.Join(err, errors.New("the prior rollout cannot be read"))
	}
	request := e.RollbackRequest(prior[0])
	request.ID, request.By, request.Undoes, request.Unless = ulid.Make().String(), record.ByWatch, e.LiveID, new(e.LastOrdinal())
	if prior[0].Action == model.Stop {
		request.Action = model.Stop
	}
	if err = r.Store.Fenced(ctx, g, request.Queue); query.State(err) == record.ReleaseDeleted {
		request.Refusal = "the release " + prior[0].Revision.Version + " has been deleted"
		err = r.Store.Fenced(ctx, g, request.Queue)
	}
	return err
}

// follow requests a rollout of the release that environment e's channel points to. The same transaction marks that
// release as handled. The argument `seen` is the sequence number of e's newest rollout, as the caller last read it.
func (r *run) follow(ctx context.Context, g cluster.RoleGuard, e record.Environment, seen int64) error {
	batch := func(fill func(*pgx.Batch)) error { return r.Store.Fenced(ctx, g, fill) }
	read := func() (model.Revision, error) { return r.revision(ctx, g, &e, e.Published) }
	request, err := e.FollowRequest(r.View(), batch, read)
	if err != nil {
		r.Logger.Warn("cannot read the current release of an environment's channel; will retry", "environment", e.Name, "err", err)
		return err
	}
	request.ID, request.By, request.Channel, request.Unless = ulid.Make().String(), record.ByFollow, e.Channel, &seen
	alreadyLive := e.Serves() && request.Instance == e.Live.Instance && len(e.Open()) == 0
	err = r.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		if !alreadyLive {
			request.Queue(b)
		}
		b.Queue(`UPDATE forge.environments SET followed = $2 WHERE name = $1 AND ($3 OR EXISTS (SELECT FROM forge.rollouts WHERE id = $4))`,
			e.Name, e.Channel, alreadyLive, request.ID)
	})
	r.Bus.Notify(events.Rollouts)
	return err
}

// revision builds the revision of a version with e's settings. It records its attempt to read the service's file,
// because every successor would read the same file.
func (r *run) revision(
	ctx context.Context, g cluster.RoleGuard, e *record.Environment, version string,
) (model.Revision, error) {
	releases := r.Releases
	releases.Attempt = func(name string, content []byte, read func()) error {
		return r.reader.Do(ctx, g, name, content, func() {
			r.Before(e.Name, "reading")
			read()
		})
	}
	revision, err := releases.Revision(ctx, e.Settings, version)
	if fault, ok := errors.AsType[*access.Fault](err); ok && errors.Is(fault, attempt.ErrFatalFile) {
		err = fault.Because("%s (%s); %s", fault.Message, fault.Code, fault.Hint) // A refusal stores only the message.
	}
	return revision, err
}
