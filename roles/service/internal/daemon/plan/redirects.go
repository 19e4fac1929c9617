// This file decides whether the probes of a deployment follow the redirects of its front page.

package plan

import (
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// mayFollowRedirects reports whether the probes of a deployment follow the front page's redirects. Those of a release
// that has been live without that never do.
func (p *Planner) mayFollowRedirects(r *record.Rollout) bool {
	hosts := slices.Concat(r.Progress.Hosts, r.Progress.Absent)
	supported := p.term.Feature >= fsm.Feature12 && p.snapshot.Incapable(hosts, []wire.Capability{wire.CanFollow}) == ""
	return supported && (r.LastVisitor == nil || r.LastVisitor.FollowsRedirects)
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
