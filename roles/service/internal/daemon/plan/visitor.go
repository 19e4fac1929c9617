// This file chooses the visitor that a rollout's health probes imitate.

package plan

import (
	"slices"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// visitor returns the visitor for a rollout that begins, or nil if its probes name the process's address.
//
// Probes change only in a rollout that tests them and can be reverted. A release that has been live without a visitor never gets one.
// So no upgrade of a daemon or a keeper makes a release unhealthy.
func (p *Planner) visitor(r *record.Rollout) *model.Visitor {
	inherited := r.Revision.Visitor
	switch {
	case p.Serves() && r.Instance == p.Live.Instance: // The live processes keep running.
		return p.Live.Revision.Visitor
	case inherited == nil && r.LastVisitor != nil && (r.Wins() || r.Restore != nil || r.IsCheck()):
		// An undo or a restore starts a version that has been live, but with the present settings and variables.
		return p.visitorLike(*r.LastVisitor)
	case r.Wins(), r.PlainProbes:
		return inherited
	case inherited != nil && (r.Restore != nil || r.RequestedBy == record.ByAddress): // A recovery must not depend on a new probe.
		return inherited
	case inherited != nil:
		// A restart keeps the old settings, so the application may not know a domain that was added since.
		return p.visitorLike(*inherited)
	}
	public := p.snapshot.PublicSettings(p.Environment, "")
	v := following(visitorOf(public), public, mayFollowRedirects(r))
	p.addRoutes(v, public)
	return v
}

// visitorLike returns a visitor of an earlier visitor's domain, or of the main domain if that one has been removed.
func (p *Planner) visitorLike(earlier model.Visitor) *model.Visitor {
	public := p.snapshot.PublicSettings(p.Environment, earlier.Domain)
	v := visitorOf(public)
	if slices.Contains(public.Domains, earlier.Domain) {
		v.Domain = earlier.Domain
	}
	// The application of a restart may not know a domain that was added since, so the list stays.
	v.FollowsRedirects, v.OwnDomains = earlier.FollowsRedirects, earlier.OwnDomains
	p.addRoutes(&v, public)
	return &v
}

// visitorOf returns a visitor of the environment's main domain, or the zero value if it has none.
func visitorOf(s model.Settings) model.Visitor {
	if len(s.Domains) == 0 {
		return model.Visitor{}
	}
	v := model.Visitor{HTTPS: s.TLS != model.TLSNone}
	switch i := slices.IndexFunc(s.Domains, func(name string) bool { return name[0] != '*' }); {
	case s.RedirectTo != "": // No request for another domain reaches the application.
		v.Domain = s.RedirectTo
	case i >= 0:
		v.Domain = s.Domains[i]
	default:
		v.Domain = "www" + s.Domains[0][1:]
	}
	return v
}
