// This file handles callers whose permissions cover only some repositories. It finds the repository
// that a request concerns, and restricts the rights that those callers may give to a repository.

package api

import (
	"cmp"
	"context"
	"net/http"
	"strings"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/source/model"
)

// scopeOf returns the access.Scope that lets a caller use a route with a permission limited to certain
// repositories. It returns nil if the route requires the permission for all repositories.
func (a API) scopeOf(method, pattern string) *access.Scope {
	const of = "repository"
	if strings.HasPrefix(pattern, "/v1/builds/{id}") {
		return &access.Scope{Of: of, Name: func(_ http.ResponseWriter, r *http.Request) (string, error) {
			b, err := a.build(r.Context(), r.PathValue("id"))
			return b.Repository, err
		}}
	}
	switch method + " " + pattern {
	case "GET /v1/repositories", "GET /v1/builds":
		return access.AnyScope()
	case "GET /v1/repositories/{name...}", "POST /v1/repositories/{name...}":
		return access.ScopeIn(of, func(r *http.Request) string { return r.PathValue("name") })
	case "GET /v1/refs/why":
		return access.ScopeIn(of, func(r *http.Request) string { return r.URL.Query().Get("repository") })
	case "POST /v1/repositories":
		return access.ScopeInBody(of, func(in model.AddRequest) string { return in.Name })
	case "POST /v1/repository-removals":
		return access.ScopeInBody(of, func(in model.RemoveRequest) string { return in.Name })
	case "POST /v1/builds":
		return access.ScopeInBody(of, func(in model.StartRequest) string { return in.Repository })
	}
	return nil
}

// mayGrant checks that the caller may make the requested change to a repository's rights. Callers
// cannot give builds a right that they lack themselves.
func (a API) mayGrant(ctx context.Context, in model.RightsRequest) error {
	who := access.CallerOf(ctx)
	if in.RequireTrusted != nil {
		if !*in.RequireTrusted && !who.May(access.RepoManage) {
			return model.ErrRight.Because("turning off require-trusted needs the permission %s for all repositories", access.RepoManage).Hinted("ask an admin")
		}
	}
	if !who.May(access.RepoManage) && (in.Pool != nil || in.ForkPool != nil || in.Secrets != nil) {
		return model.ErrRight.Because("pools and secrets belong to the whole fleet, so changing them needs the permission %s for all repositories",
			access.RepoManage).Hinted("ask an admin")
	}
	for _, name := range *cmp.Or(in.Submodules, &[]string{}) { // Check each submodule repository, because builds can read its files.
		if err := who.Demand(access.RepoManage, name); err != nil {
			return err
		}
	}
	for _, right := range *cmp.Or(in.Releases, &[]model.ReleaseRight{}) {
		project := access.Project(right.Project)
		if !who.MayOn(access.ReleaseCreate, project) || !who.MayOn(access.ReleasePromote, project+right.Channel) {
			return model.ErrRight.Because("granting the right to create releases also needs the permissions %s and %s for %.80s",
				access.ReleaseCreate, access.ReleasePromote, strings.TrimSuffix(project+right.Channel, "/")).
				Hinted("use a token that has them")
		}
	}
	if in.Previews != nil && *in.Previews != "" {
		if !who.MayOn(access.EnvPreview, access.Project(*in.Previews)) {
			return model.ErrRight.Because("granting previews also needs the permission %s for %.80s",
				access.EnvPreview, *in.Previews).Hinted("use a token that has it")
		}
		if err := cluster.RequireFeature(a.View().View, fsm.Feature14, "--previews"); err != nil {
			return err
		}
	}
	return in.Check()
}
