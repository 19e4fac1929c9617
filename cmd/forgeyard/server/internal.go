// This file lets code in the same process, such as the console, call the API.

package server

import (
	"net/http"

	"github.com/forgeyard/forgeyard/cluster/access"
)

// ServeInternal serves an API request from within this process. The request's context must already identify the caller.
// Permissions, the requirement for admin credentials, maintenance and auditing apply as they do to an external request.
func (s *Server) ServeInternal(w http.ResponseWriter, r *http.Request) { s.internal.ServeHTTP(w, r) }

// mountInternal builds the handler for ServeInternal. It must be called after mount, which validates the routes.
func (s *Server) mountInternal(routes []access.Route) http.Handler {
	mux := http.NewServeMux()
	for _, r := range routes {
		if r.Permission != access.Public {
			mux.Handle(r.Method+" "+r.Pattern, s.logFailures(s.authorize(r, r.Handler)))
		}
	}
	return mux
}
