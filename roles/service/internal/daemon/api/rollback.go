// This file chooses the revision to which a rollback returns.

package api

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/exposure"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/lineage"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

const (
	priorSQL   = record.RolloutsSQL + `WHERE r.id = forge.rollback_target($1) AND $2 = ''`
	versionSQL = record.RolloutsSQL + `JOIN forge.environments e ON e.name = r.environment
 WHERE e.name = $1 AND r.version = $2 AND r.state = 'live' AND r.ordinal > e.since ORDER BY ` + record.SameReleaseSQL + ` DESC, r.number DESC LIMIT 1`
)

func (a API) rollback(ctx context.Context, p place, version string) (record.Request, error) {
	to, err := a.rollbackTarget(ctx, p, version)
	if err != nil {
		return record.Request{}, err
	}
	change := exposure.Change{Environment: p.Name, Revision: new(exposure.RevisionOf(to.Revision))}
	return p.RollbackRequest(to), refuseLeak(ctx, a.batch(ctx), change)
}

func (a API) rollbackTarget(ctx context.Context, p place, version string) (record.Rollout, error) {
	if err := p.refuseHold(); err != nil && version == "" {
		return record.Rollout{}, err
	}
	sql, missing := priorSQL, fmt.Sprintf("the environment %s has no earlier revision to go back to", p.Name)
	if version != "" {
		sql, missing = versionSQL, fmt.Sprintf("%.140s has never been live in the environment %s", version, p.Name)
	}
	var to []record.Rollout
	switch err := a.Store.Batch(ctx, func(b *pgx.Batch) { query.Structs(b, &to, sql, p.Name, store.Text(version, 256)) }); {
	case err != nil:
		return record.Rollout{}, err
	case len(to) == 0 && len(p.Open()) > 0:
		return record.Rollout{}, model.ErrState.Because("%s", missing).Hinted("to abort the rollout in progress: forgeyard env abort %s", p.Name)
	case len(to) == 0 || p.Live == nil:
		if version == "" {
			if err := a.refuseTakenBack(ctx, p, ""); err != nil {
				return record.Rollout{}, err
			}
		}
		return record.Rollout{}, model.ErrState.Because("%s", missing).Hinted("see: forgeyard env history %s", p.Name)
	case to[0].Revision.ID == p.Live.Revision.ID && len(p.Open()) == 0 && p.Awaited[p.Name].Held == "":
		return record.Rollout{}, model.ErrState.Because("%s is live in the environment %s already", version, p.Name).
			Hinted("see: forgeyard env history %s", p.Name)
	case p.RefuseOldServer(to[0].Revision) != nil:
		return record.Rollout{}, p.RefuseOldServer(to[0].Revision)
	case version != "":
		return to[0], nil
	}
	if err := a.refuseUndone(ctx, p.Name, to[0].Revision.Version); err != nil {
		return record.Rollout{}, err
	}
	return to[0], a.refuseTakenBack(ctx, p, to[0].Revision.Version)
}

// lastAttemptSQL selects the newest rollout of environment $1 that has tried to replace the live rollout $2 by another
// revision. Restores and the steps of an undo do not count.
const lastAttemptSQL = record.RolloutsSQL + `JOIN forge.rollouts live ON live.id = $2
 WHERE r.environment = $1 AND r.ordinal > live.ordinal AND r.restore IS NULL AND r.undo IS NULL AND r.action <> 'stop'
   AND r.state NOT IN ('refused', 'superseded') AND r.revision->>'id' <> live.revision->>'id'
 ORDER BY r.ordinal DESC LIMIT 1`

// takenBack returns the environment's last rollout if the fleet has taken that back or is doing so, and otherwise nil.
func (a API) takenBack(ctx context.Context, p place) (*record.Rollout, error) {
	var attempts, undone []record.Rollout
	err := a.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Structs(b, &attempts, lastAttemptSQL, p.Name, p.Live.ID)
		if p.Live.RequestedBy == record.ByWatch {
			query.Structs(b, &undone, record.RolloutsSQL+`WHERE r.id = $1`, p.Live.Undoes)
		}
	})
	switch {
	case err != nil:
		return nil, err
	case len(attempts) > 0 && (attempts[0].State.Final() || attempts[0].Progress.Phase == model.Revert):
		return &attempts[0], nil
	case len(attempts) == 0 && len(undone) > 0:
		return &undone[0], nil
	}
	return nil, nil
}

// refuseTakenBack returns an error if a rollback without a version would leave a revision that nobody has doubted. That
// is so if the last rollout was taken back already, or if the data has the migration of a version that is no longer
// live. older is the version to which the rollback would go, or "" if there is none.
func (a API) refuseTakenBack(ctx context.Context, p place, older string) error {
	if !p.Serves() {
		return nil
	}
	live := p.Live.Revision.Version
	last, err := a.takenBack(ctx, p)
	if err != nil {
		return err
	}
	undo, err := a.undoAfter(ctx, p, live, lineage.History.AdviseUndo)
	if err != nil {
		return err
	}
	hasUndo := undo != nil && undo.Version == live && len(undo.Undoes) > 0
	goesFurther := older != "" && older != live
	var what string
	switch {
	case last != nil && last.Revision.Version == live:
		what = "the last change of " + live
	case last != nil:
		what = last.Revision.Version
	case hasUndo && goesFurther && len(p.Open()) == 0:
		what = undo.Undoes[len(undo.Undoes)-1]
	default:
		return nil
	}
	var ways []string
	if goesFurther {
		ways = append(ways, fmt.Sprintf("to leave %s for the older %s: forgeyard env rollback %s --to %[2]s",
			live, older, p.Name))
	}
	switch {
	case hasUndo:
		ways = append(ways, undoAdvice(*undo))
	case ways == nil:
		ways = append(ways, "see: forgeyard env history "+p.Name)
	}
	return model.ErrTakenBack.Because("%s was taken back already, and %s is live, so nothing was changed", what, live).
		Hinted("%s", strings.Join(ways, "; "))
}

// undoAdvice says how to take back the migrations of a plan.
func undoAdvice(plan model.UndoPlan) string {
	versions := strings.Join(plan.Undoes, " and ")
	if plan.Obstacle != "" {
		return fmt.Sprintf("the migration of %s is not undone, and %s; %s", versions, plan.Obstacle, plan.Advice)
	}
	command := "forgeyard env undo " + plan.Environment
	if plan.To != "" {
		command += " --to " + plan.To
	}
	return fmt.Sprintf("if the migration of %s has harmed the data: %s", versions, command)
}
