// This file tells clients which versions an undo has taken back, and refuses to bring one back unasked.
// The column undone of forge.environments is the only record of that.

package api

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/lineage"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// undoneRolloutsSQL selects those of the rollouts $1 that have begun, and whose version was undone afterwards.
const undoneRolloutsSQL = `
SELECT r.id FROM forge.rollouts r JOIN forge.environments e ON e.name = r.environment
 WHERE r.id = ANY ($1) AND r.ordinal > e.since AND r.ordinal <= (e.undone->>r.version)::bigint
   AND r.state IN ('live', 'reverted', 'failed') AND r.action <> 'stop' AND r.undo IS NULL`

// markUndone sets the field VersionUndone of rollouts.
func (a API) markUndone(ctx context.Context, rollouts []model.Rollout) error {
	var ids, undone []string
	for _, r := range rollouts {
		ids = append(ids, r.ID)
	}
	err := a.Store.Batch(ctx, func(b *pgx.Batch) { query.Column(b, &undone, undoneRolloutsSQL, ids) })
	for i, r := range rollouts {
		rollouts[i].VersionUndone = slices.Contains(undone, r.ID)
	}
	return err
}

// noteUndone adds to the plan of a deployment or a rollback that its version's migration was taken back.
func (a API) noteUndone(ctx context.Context, plan *model.Plan, p place, rev model.Revision, isRollback bool) error {
	h, err := lineage.Read(a.batch(ctx), p.EffectiveSettings())
	if err != nil {
		return err
	}
	note := "the migration of " + rev.Version + " was undone"
	if !slices.Contains(h.Undone, rev.Version) {
		if isRollback || !h.HasLostOwn(rev.Version) {
			return nil
		}
		note = "a restore has taken the migration of " + rev.Version + " back"
	}
	plan.MigratesAgain = !isRollback && len(rev.Service.Before) > 0
	if plan.MigratesAgain {
		note += ", and this deployment will run it again"
	} else {
		note += ", and does not run again, so the data may not fit that version"
	}
	plan.Notes = slices.Insert(plan.Notes, 0, note)
	return nil
}

// refuseUndone returns an error if an undo has taken a version back. It is for requests in which the user has not named
// that version.
func (a API) refuseUndone(ctx context.Context, environment, version string) error {
	undone, err := lineage.ReadUndone(a.batch(ctx), environment)
	if err != nil || !slices.Contains(undone, version) {
		return err
	}
	return model.ErrState.Because("this would bring back %s, whose migration was undone", version).
		Hinted("name the version that you want; see: forgeyard env history %s", environment)
}
