// This file finds the project or channel that a request concerns, in order to check scoped permissions.

package api

import (
	"net/http"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/release/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// scopeOf returns the scope of a route, or nil if the route needs the unrestricted permission.
func (a api) scopeOf(method, pattern string) *access.Scope {
	switch route := method + " " + pattern; {
	case strings.HasPrefix(pattern, "/v1/promotions/{id}"):
		return &access.Scope{Of: "channel", Name: func(_ http.ResponseWriter, r *http.Request) (string, error) {
			p, err := a.promotion(r.Context(), r.PathValue("id"))
			// Replace the prefix with the full id, so that the handler acts on the promotion that was
			// authorised. A moment later the prefix might match another one.
			r.SetPathValue("id", p.ID)
			return channelName{p.Project, p.Channel}.String(), err
		}}
	case strings.HasPrefix(pattern, "/v1/channels/{project}/{channel}"):
		return access.ScopeIn("channel", func(r *http.Request) string {
			return channelName{r.PathValue("project"), r.PathValue("channel")}.String()
		})
	case strings.HasPrefix(pattern, "/v1/releases/{project}/{version}"):
		return access.ScopeIn("project", func(r *http.Request) string { return access.Project(r.PathValue("project")) })
	case route == "POST /v1/releases":
		return access.ScopeInBody("project", func(in model.CreateRequest) string { return access.Project(in.Project) })
	case route == "POST /v1/releases/prune":
		return access.ScopeInBody("project", func(in model.PruneRequest) string { return access.Project(in.Project) })
	case route == "GET /v1/releases", route == "GET /v1/channels", route == "POST /v1/release-files":
		return access.AnyScope()
	}
	return nil
}

// previewScopeOf lets a preview's token create and read the releases that only previews take.
func previewScopeOf(method, pattern string) *access.Scope {
	projectOf := func(project, version string) string {
		if !service.IsPreviewVersion(version) {
			return ""
		}
		return access.Project(project)
	}
	switch method + " " + pattern {
	case "POST /v1/release-files":
		return access.AnyScope()
	case "POST /v1/releases":
		return access.ScopeInBody("project", func(in model.CreateRequest) string {
			if in.Run != "" {
				return ""
			}
			return projectOf(in.Project, in.Version)
		})
	case "GET /v1/releases/{project}/{version}":
		return access.ScopeIn("project", func(r *http.Request) string {
			return projectOf(r.PathValue("project"), r.PathValue("version"))
		})
	}
	return nil
}
