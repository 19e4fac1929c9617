// HTTP routes of membership.

package membership

import (
	"net/http"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/model"
)

const apiVersion = "forgeyard.dev/v1"

// Routes are POST /v1/cluster/add and POST /v1/cluster/promote.
func Routes(r *Registrar) []access.Route {
	return []access.Route{
		{
			Method: http.MethodPost, Pattern: "/v1/cluster/add", Permission: access.ClusterManage, Handler: http.HandlerFunc(r.serveAdd),
			Doc: &access.Doc{Summary: "Make a join token", Request: access.JSONOf[model.AddRequest](), Response: access.JSONOf[model.Added]()},
		},
		{
			Method: http.MethodPost, Pattern: "/v1/cluster/promote", Permission: access.ClusterManage, Handler: http.HandlerFunc(r.servePromote),
			Doc: &access.Doc{
				Summary: "Make a learner a voter", Request: access.JSONOf[model.PromoteRequest](), Response: access.JSONOf[model.Promoted](),
			},
		},
	}
}

func (r *Registrar) serveAdd(w http.ResponseWriter, req *http.Request) {
	var in model.AddRequest
	if err := access.ReadJSON(w, req, &in); err != nil {
		access.WriteError(w, err)
		return
	}
	added, err := r.Add(req.Context(), in, access.CallerOf(req.Context()).String())
	if err != nil {
		access.WriteError(w, err)
		return
	}
	access.WriteJSON(w, http.StatusCreated, added)
}

func (r *Registrar) servePromote(w http.ResponseWriter, req *http.Request) {
	var in model.PromoteRequest
	if err := access.ReadJSON(w, req, &in); err != nil {
		access.WriteError(w, err)
		return
	}
	p, err := r.Promote(req.Context(), in, access.CallerOf(req.Context()).String())
	if err != nil {
		access.WriteError(w, err)
		return
	}
	access.WriteJSON(w, http.StatusOK, p)
}
