// This file enforces permissions that are limited to certain environments. It determines which
// environment a request concerns, and which settings would have effects outside that environment.

package api

import (
	"context"
	"net/http"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// scopeOf returns an access.Scope that extracts the environment from a route's requests. It returns
// nil if the route needs permission for all environments, as the routes that change hosts do.
func (a API) scopeOf(method, pattern string) *access.Scope {
	const of = "environment"
	switch route := method + " " + pattern; {
	case strings.HasPrefix(pattern, "/v1/rollouts/{id}"):
		return &access.Scope{Of: of, Name: func(_ http.ResponseWriter, r *http.Request) (string, error) {
			doc, err := a.rollout(r.Context(), r.PathValue("id"))
			return doc.Environment, err
		}}
	case strings.HasPrefix(pattern, "/v1/environments/{project}/{name}"):
		return access.ScopeIn(of, nameOf)
	case route == "POST /v1/environments":
		return access.ScopeInBody(of, func(in model.Settings) string { return in.Name })
	case route == "GET /v1/environments", route == "GET /v1/hosts":
		return access.AnyScope()
	}
	return nil
}

// uses reports whether an environment selects a host, or runs on it.
func uses(e *record.Environment, h model.Host) bool {
	return !e.Deleted && h.Carries(e.Settings.Hosts) || e.Reports[h.Name].Serving != ""
}

// maySet checks that the caller may store these environment settings. It restricts callers who have env.manage for only some environments. They
// may set `follow` only if they may also deploy, because it deploys automatically. They also may not select the hosts of other environments.
func (a API) maySet(ctx context.Context, settings model.Settings) error {
	who := access.CallerOf(ctx)
	if who.May(access.EnvManage) {
		return nil
	}
	if settings.Follow != "" && !who.MayOn(access.EnvDeploy, settings.Name) {
		return access.ErrDenied.Because("the setting `follow` deploys automatically, so it also needs the permission %s for %s",
			access.EnvDeploy, settings.Name)
	}
	s, err := a.read(ctx, "")
	if err != nil || slices.ContainsFunc(s.Environments, func(e *record.Environment) bool {
		return e.Name == settings.Name && !e.Deleted && sameLabels(e.Settings.Hosts, settings.Hosts)
	}) {
		return err
	}
	for _, h := range s.Hosts {
		foreign := func(e *record.Environment) bool { return uses(e, h) && !who.MayOn(access.EnvManage, e.Name) }
		if h.Carries(settings.Hosts) && slices.ContainsFunc(s.Environments, foreign) {
			return access.ErrDenied.Because("host %s belongs to an environment for which %s lacks the permission %s", h.Name, who, access.EnvManage).
				Hinted("choose other hosts, or ask an admin to set the environment's hosts")
		}
	}
	return requireReadable(ctx, s, settings.Name)
}
