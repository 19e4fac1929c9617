// This file builds the rollouts that the coordinator requests itself: the rollback after a failed
// watch period, and the deployments of a channel under `follow`.

package coordinator

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/jackc/pgx/v5"
	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/attempt"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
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

// badSQL returns the failed version that blocks the automatic rollout of version $2, or "" if there is
// none. $2 is blocked if it caused its own rollout to fail, or if any version built from the same
// commit was rolled back. The block is lifted once a later rollout of that version or commit goes live.
const badSQL = `
SELECT coalesce((
  SELECT CASE WHEN r.state <> 'live' OR EXISTS (SELECT FROM forge.rollouts u WHERE u.undoes = r.id AND u.state = 'live') THEN r.version END
    FROM forge.rollouts r
   WHERE r.environment = $1 AND r.ordinal > $3 AND CASE
           WHEN r.version = $2 AND NOT ` + record.SameReleaseSQL + ` THEN false
           WHEN r.state = 'live' THEN r.version = $2
             OR coalesce(r.commit, forge.release_commit(r.project, r.version)) = (SELECT forge.release_commit(split_part($1, '/', 1), $2))
           ELSE r.version = $2 AND r.state IN ('reverted', 'failed') AND NOT r.progress ? 'blameless' END
   ORDER BY r.ordinal DESC LIMIT 1), '')`

const wasLiveSQL = record.RolloutsSQL + `
 WHERE r.environment = $1 AND r.version = $2 AND r.ordinal > $3 AND r.state = 'live' AND ` + record.SameReleaseSQL + ` ORDER BY r.number DESC LIMIT 1`

// follow requests a rollout of the release that environment e's channel points to. The same transaction marks that
// release as handled. The argument `seen` is the sequence number of e's newest rollout, as the caller last read it.
func (r *run) follow(ctx context.Context, g cluster.RoleGuard, e record.Environment, seen int64) error {
	request, err := r.followRequest(ctx, g, &e)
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

func (r *run) followRequest(ctx context.Context, g cluster.RoleGuard, e *record.Environment) (record.Request, error) {
	var bad string
	var undone bool
	var wasLive []record.Rollout
	err := r.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		query.Row(b, &bad, badSQL, e.Name, e.Published, e.Since)
		query.Structs(b, &wasLive, wasLiveSQL, e.Name, e.Published, e.Since)
		query.Row(b, &undone, `SELECT forge.is_undone($1, $2)`, e.Name, e.Published)
	})
	if err != nil {
		return record.Request{}, err
	}
	if e.Publication.Rollback && !undone && len(wasLive) > 0 && e.Serves() {
		return e.RollbackRequest(wasLive[0]), nil
	}
	revision, err := r.revision(ctx, g, e, e.Published)
	request := e.DeployRequest(revision)
	again := fmt.Sprintf("to try it again: forgeyard env deploy %s %s", e.Name, e.Published)
	hidden := e.CheckHiddenSecrets(request.Overlay)
	var fault *access.Fault
	switch early := record.RequireFeature(r.View(), wire.Needs(revision)); {
	case errors.As(err, &fault) && fault.Status < http.StatusInternalServerError:
		request.Revision, request.Instance, request.Version, request.Refusal = nil, "", e.Published, fault.Message
		if errors.Is(fault, attempt.ErrFatalFile) {
			request.Refusal += fmt.Sprintf(" (%s); %s", fault.Code, fault.Hint)
		}
	case err != nil:
		return request, err
	case e.Publication.Rollback && undone:
		request.Refusal = fmt.Sprintf("the migration of %s was undone; %s", e.Published, again)
	case e.Publication.RolledBack:
		request.Refusal = fmt.Sprintf("%s was rolled back before; %s", e.Published, e.AfterRollback())
	case hidden != nil:
		request.Refusal = fmt.Sprintf("%s; %s; %s", hidden.Message, hidden.Hint, again)
	case early != nil:
		request.Refusal = fmt.Sprintf("%v; %s", early, again)
	case bad == e.Published:
		request.Refusal = fmt.Sprintf("%s was reverted before; %s", bad, again)
	case bad != "":
		request.Refusal = fmt.Sprintf("%s is the same commit as %s, which was rolled back; %s", e.Published, bad, e.AfterRollback())
	case e.UnkeptLoss(request) != "":
		request.Refusal = fmt.Sprintf("%s; to go on without them: forgeyard env deploy %s %s --yes",
			e.UnkeptLoss(request), e.Name, e.Published)
	}
	return request, nil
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
	return releases.Revision(ctx, e.Settings, version)
}
