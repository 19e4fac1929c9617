// This file says whether an environment would take a version if the channel that it follows published it.

package api

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// planPromotion returns a plan whose only problem, if any, is why the environment would not deploy the version.
func (a API) planPromotion(ctx context.Context, p place, version string, isRollback bool) (model.Plan, error) {
	plan := model.Plan{
		Meta: meta("Plan"), Environment: p.Name, Version: version,
		Changes: []string{}, Hosts: []string{}, Problems: []string{},
	}
	if p.Stopped() {
		plan.Problems = append(plan.Problems, "it is stopped")
		return plan, nil
	}
	e := *p.Environment
	e.Published, e.Publication = version, record.Publication{Rollback: isRollback}
	err := a.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Row(b, &e.Publication.RolledBack, `SELECT forge.was_rolled_back($1, $2)`, e.Name, version)
	})
	if err != nil {
		return plan, err
	}
	read := func() (model.Revision, error) { return a.Releases.Revision(ctx, e.Settings, version) }
	request, err := e.FollowRequest(a.View(), a.batch(ctx), read)
	if request.Refusal != "" {
		plan.Problems = append(plan.Problems, request.Refusal)
	}
	return plan, err
}
