// This file contains the HTTP routes of the status model.

package health

import (
	"context"
	"net/http"

	"github.com/forgeyard/forgeyard/cluster/access"
)

// Source gathers the input of a status. Observer implements it.
type Source interface {
	// Observe collects the facts for a status report. It returns within AskTimeout, even without a quorum.
	Observe(ctx context.Context) Input
}

// Routes returns the cluster's read-only routes. They respond with 200 even without a quorum. The HTTP
// status says only whether the request succeeded, and the body reports the cluster's health.
func Routes(src Source) []access.Route {
	get := func(pattern string, pick func(ClusterStatus) any, doc *access.Doc) access.Route {
		return access.Route{
			Method: http.MethodGet, Pattern: pattern, Permission: access.ClusterRead, Doc: doc,
			Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				access.WriteJSON(w, http.StatusOK, pick(Build(src.Observe(r.Context()))))
			}),
		}
	}
	return []access.Route{
		get("/v1/cluster/status", func(s ClusterStatus) any { return s },
			&access.Doc{Summary: "Quorum, leader, roles and findings", Response: access.JSONOf[ClusterStatus]()}),
		get("/v1/cluster/members", func(s ClusterStatus) any { return s.MemberList() },
			&access.Doc{Summary: "List members", Response: access.JSONOf[MemberList]()}),
		get("/v1/cluster/roles", func(s ClusterStatus) any { return s.RoleList() },
			&access.Doc{Summary: "List roles and their owners", Response: access.JSONOf[RoleList]()}),
	}
}
