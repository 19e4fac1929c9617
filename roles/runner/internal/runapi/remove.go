// This file has the route that removes an agent.

package runapi

import (
	"net/http"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// errAgentInUse (FY-RUN-009) means that the agent is connected or holds a lease.
var errAgentInUse = &access.Fault{
	Status: http.StatusConflict, Code: "FY-RUN-009", Message: "the agent is still in use",
	Hint: "drain it, stop it, and wait until its jobs have ended",
}

// removeAgentSQL keeps the agent's pool assignment, so that the agent cannot reconnect outside its pool.
const removeAgentSQL = `
DELETE FROM forge.agents a
 WHERE a.id = $1 AND (a.link IS NULL OR a.last_seen <= coordination.clock() - $2::interval)
   AND NOT EXISTS (SELECT FROM forge.leases l WHERE l.agent_id = a.id AND l.state = 'active')`

func (a *API) removeRoute() access.Route {
	return access.Route{
		Method: http.MethodPost, Pattern: "/v1/agents/{id}/remove", Permission: access.ClusterManage,
		Audit: "agent.remove", Handler: access.JSON(a.removeAgent),
		Doc: &access.Doc{Summary: "Remove a disconnected agent", Request: access.JSONOf[model.AgentRequest](), Response: access.JSONOf[model.AgentDocument]()},
	}
}

// removeAgent removes an agent, and responds with its last state.
func (a *API) removeAgent(w http.ResponseWriter, r *http.Request) (int, model.AgentDocument, error) {
	var in model.AgentRequest
	id, doc := r.PathValue("id"), model.AgentDocument{APIVersion: apiVersion, Kind: "Agent"}
	err := optionalJSON(w, r, &in)
	access.Describe(r.Context(), "agent/"+id, in.Reason)
	if err != nil {
		return 0, doc, err
	}
	if doc.AgentInfo, err = a.agentInfo(r.Context(), id); err != nil {
		return 0, doc, err
	}
	var removed int64
	err = a.cfg.Store.Batch(r.Context(), func(b *pgx.Batch) { query.Affected(b, &removed, removeAgentSQL, id, AgentSilence) })
	if err == nil && removed == 0 {
		err = errAgentInUse.Because("agent %s is %s and holds %d leases; an agent can be removed only when it is away and holds no leases",
			id, doc.State, doc.Held)
	}
	return http.StatusOK, doc, err
}
