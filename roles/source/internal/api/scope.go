// This file handles permissions that are limited to some repositories. It determines which repository a request concerns, and what such a caller may not grant.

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

// scopeOf returns the scope of a route, or nil if the route needs the unrestricted permission.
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

// mayGrant returns an error if the caller would give builds a right that the caller does not have.
func (a API) mayGrant(ctx context.Context, in model.RightsRequest) error {
	who := access.CallerOf(ctx)
	if in.RequireTrusted != nil {
		if err := cluster.RequireFeature(a.View().View, fsm.Feature5, "require-trusted"); err != nil {
			return err
		}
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
	return in.Check()
}
