// This file decides whether the probes of a deployment follow the redirects of its front page.

package plan

import (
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
