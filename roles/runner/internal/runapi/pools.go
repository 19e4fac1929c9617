// This file has the route that assigns an agent to a pool.

package runapi

import (
	"cmp"
	"net/http"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

func (a *API) poolRoute() access.Route {
	return access.Route{
		Method: http.MethodPost, Pattern: "/v1/agents/{id}/pool", Permission: access.ClusterManage, Audit: "agent.pool", Handler: access.JSON(a.setPool),
		Doc: &access.Doc{
			Summary: "Put an agent into a pool, or take it out", Request: access.JSONOf[model.PoolRequest](), Response: access.JSONOf[model.PoolDocument](),
		},
	}
}

// setPool assigns an agent to a pool. This works even before the agent's first connection, so that a
// new agent never takes jobs from outside its pool.
func (a *API) setPool(w http.ResponseWriter, r *http.Request) (int, model.PoolDocument, error) {
	var in model.PoolRequest
	doc := model.PoolDocument{APIVersion: apiVersion, Kind: "AgentPool", Agent: r.PathValue("id")}
	err := access.ReadJSON(w, r, &in)
	access.Describe(r.Context(), "agent/"+doc.Agent, "pool: "+cmp.Or(in.Pool, "none"))
	doc.Pool = in.Pool
	switch {
	case err != nil:
	case !validAgent(doc.Agent):
		err = access.ErrNoAgent.Because("no agent %.64q", doc.Agent)
	case in.Pool != "" && !model.ValidPool(in.Pool):
		err = access.ErrBadRequest.Because("%.80q is not a pool's name", in.Pool).Hinted("%s", model.PoolNameRule)
	}
	if err != nil {
		return 0, doc, err
	}
	err = a.cfg.Store.Batch(r.Context(), func(b *pgx.Batch) {
		if in.Pool == "" {
			b.Queue(`DELETE FROM forge.agent_pools WHERE agent_id = $1`, doc.Agent)
		} else {
			b.Queue(`INSERT INTO forge.agent_pools VALUES ($1, $2) ON CONFLICT (agent_id) DO UPDATE SET pool = $2`, doc.Agent, in.Pool)
		}
		query.Row(b, &doc.Known, `SELECT EXISTS (SELECT FROM forge.agents WHERE id = $1)`, doc.Agent)
	})
	a.cfg.Notify(events.Work)
	return http.StatusOK, doc, err
}
