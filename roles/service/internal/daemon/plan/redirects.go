// This file decides whether the probes of a deployment follow the redirects of its front page.

package plan

import (
	"maps"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// mayFollowRedirects reports whether the probes of a deployment follow the front page's redirects. Those of a release
// that has been live without that never do.
func mayFollowRedirects(r *record.Rollout) bool {
	return r.LastVisitor == nil || r.LastVisitor.FollowsRedirects
}

// following returns the visitor v. If follows is true, that follows redirects within the domains of the settings.
func following(v model.Visitor, s model.Settings, follows bool) *model.Visitor {
	if follows {
		v.FollowsRedirects = true
		v.OwnDomains = strings.Join(s.Domains, " ")
		if s.RedirectTo != "" {
			v.OwnDomains = s.RedirectTo
		}
	}
	return &v
}

// addRoutes records which paths of the public settings' domains reach this environment.
func (p *Planner) addRoutes(v *model.Visitor, public model.Settings) {
	if !v.FollowsRedirects {
		return
	}
	var own, others []string
	if public.Name != p.Name { // The domains are those of a route's owner.
		others = append(others, "/")
	}
	for _, prefix := range slices.Sorted(maps.Keys(public.Routes)) {
		if public.Routes[prefix] == p.Name {
			own = append(own, prefix)
		} else {
			others = append(others, prefix)
		}
	}
	if len(public.Routes) > 0 {
		v.OwnPaths, v.OtherPaths = strings.Join(own, " "), strings.Join(others, " ")
	}
}
