// This file decides which rollout an environment requests for a version that its channel has published, or why it
// refuses that version. The coordinator acts on that decision, and the plan of a promotion shows it.

package record

import (
	"errors"
	"fmt"
	"net/http"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// badSQL returns the failed version that blocks the automatic rollout of version $2, or "" if there is
// none. $2 is blocked if it caused its own rollout to fail, or if any version built from the same
// commit was rolled back. The block is lifted once a later rollout of that version or commit goes live.
const badSQL = `
SELECT coalesce((
  SELECT CASE WHEN r.state <> 'live' OR EXISTS (SELECT FROM forge.rollouts u WHERE u.undoes = r.id AND u.state = 'live') THEN r.version END
    FROM forge.rollouts r
   WHERE r.environment = $1 AND r.ordinal > $3 AND CASE
           WHEN r.version = $2 AND NOT ` + SameReleaseSQL + ` THEN false
           WHEN r.state = 'live' THEN r.version = $2
             OR coalesce(r.commit, forge.release_commit(r.project, r.version)) = (SELECT forge.release_commit(split_part($1, '/', 1), $2))
           ELSE r.version = $2 AND r.state IN ('reverted', 'failed') AND NOT r.progress ? 'blameless' END
   ORDER BY r.ordinal DESC LIMIT 1), '')`

// WasLiveSQL selects the last live rollout of the version $2 in the environment $1, after the ordinal $3.
const WasLiveSQL = RolloutsSQL + `
 WHERE r.environment = $1 AND r.version = $2 AND r.ordinal > $3 AND r.state = 'live' AND ` + SameReleaseSQL + ` ORDER BY r.number DESC LIMIT 1`

// FollowRequest returns the request for the version e.Published, which may have a Refusal. batch runs queries, and
// read builds that version's revision.
func (e *Environment) FollowRequest(
	view cluster.View, batch func(func(*pgx.Batch)) error, read func() (model.Revision, error),
) (Request, error) {
	var bad string
	var undone bool
	var wasLive []Rollout
	err := batch(func(b *pgx.Batch) {
		query.Row(b, &bad, badSQL, e.Name, e.Published, e.Since)
		query.Structs(b, &wasLive, WasLiveSQL, e.Name, e.Published, e.Since)
		query.Row(b, &undone, `SELECT forge.is_undone($1, $2)`, e.Name, e.Published)
	})
	if err != nil {
		return Request{}, err
	}
	if e.Publication.Rollback && !undone && len(wasLive) > 0 && e.Serves() {
		return e.RollbackRequest(wasLive[0]), nil
	}
	revision, err := read()
	request := e.DeployRequest(revision)
	again := fmt.Sprintf("to try it again: forgeyard env deploy %s %s", e.Name, e.Published)
	hidden := e.CheckHiddenSecrets(request.Overlay)
	var fault *access.Fault
	switch early := RequireFeature(view, wire.Needs(revision)); {
	case errors.As(err, &fault) && fault.Status < http.StatusInternalServerError:
		request.Revision, request.Instance, request.Version, request.Refusal = nil, "", e.Published, fault.Message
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
