// This file contains the server's own routes: /livez, /readyz, /health, /metrics and /v1/version.

package server

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/model"
)

// These describe the routes' parameters in the API reference.
var (
	verboseParameter = access.Query[bool]("verbose", "List every check.")
	excludeParameter = access.Query[[]string]("exclude", "Checks to leave out.")
)

// own lists the server's built-in routes, such as /livez.
func (s *Server) own() []access.Route {
	figures := access.ClusterRead
	if s.cfg.Access.PublicMetrics {
		figures = access.Public
	}
	return []access.Route{
		{
			Method: http.MethodGet, Pattern: "/livez", Permission: access.Public, Handler: http.HandlerFunc(s.livez),
			Doc: &access.Doc{Summary: "Whether the process serves", Response: access.Content{Media: "text/plain"}},
		},
		{
			Method: http.MethodGet, Pattern: "/readyz", Permission: access.Public, Handler: http.HandlerFunc(s.readyz),
			Doc: &access.Doc{
				Summary: "Whether the daemon should get traffic", Response: access.Content{Media: "text/plain"},
				Parameters: []access.Parameter{verboseParameter, excludeParameter},
			},
		},
		{
			Method: http.MethodGet, Pattern: "/health", Permission: access.Public, Handler: http.HandlerFunc(s.readyz),
			Doc: &access.Doc{
				Summary: "The same as /readyz", Response: access.Content{Media: "text/plain"},
				Parameters: []access.Parameter{verboseParameter, excludeParameter},
			},
		},
		{
			Method: http.MethodGet, Pattern: "/metrics", Permission: figures, Handler: s.metrics.handler(),
			Doc: &access.Doc{Summary: "Metrics for Prometheus", Response: access.Content{Media: "text/plain"}},
		},
		{
			Method: http.MethodGet, Pattern: "/v1/version", Permission: access.ClusterRead, Handler: http.HandlerFunc(s.version),
			Doc: &access.Doc{Summary: "The daemon's build", Response: access.JSONOf[model.Version]()},
		},
	}
}

// livez is the liveness probe, which succeeds whenever the process can serve a request. It never looks at quorum: a partition must not make a
// supervisor restart the whole fleet.
func (s *Server) livez(w http.ResponseWriter, _ *http.Request) { plain(w, http.StatusOK, "ok\n") }

// readyz reports through its status code whether this daemon should receive traffic. ?verbose lists the checks, but omits the reasons because
// the endpoint is public. ?exclude=NAME ignores a check, for example so that a load balancer keeps using the daemons while PostgreSQL is down.
func (s *Server) readyz(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	results := s.cfg.Ready.Run(r.Context())
	status, verdict := http.StatusOK, "readyz check passed\n"
	var b strings.Builder
	for _, x := range results {
		if slices.Contains(query["exclude"], x.Name) && !errors.Is(x.Err, ErrStopping) {
			fmt.Fprintf(&b, "[+]%s excluded: ok\n", x.Name)
			continue
		}
		if x.Err == nil {
			fmt.Fprintf(&b, "[+]%s ok\n", x.Name)
			continue
		}
		status, verdict = http.StatusServiceUnavailable, "readyz check failed\n"
		fmt.Fprintf(&b, "[-]%s failed: reason withheld\n", x.Name)
	}
	if !query.Has("verbose") && status == http.StatusOK {
		plain(w, status, "ok\n")
		return
	}
	plain(w, status, b.String()+verdict)
}

func (s *Server) version(w http.ResponseWriter, _ *http.Request) {
	v := s.cfg.Version
	v.APIVersion, v.Kind = "forgeyard.dev/v1", "Version"
	access.WriteJSON(w, http.StatusOK, v)
}

func plain(w http.ResponseWriter, status int, text string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_, _ = w.Write([]byte(text)) // An error means that the client has disconnected.
}
