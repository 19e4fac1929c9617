// This file logs a warning if the leader can never assign one of this process's roles, which would otherwise fail
// silently.

package actors

import (
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// unassignableFor is how long a role must be unassignable before a warning is logged. The delay avoids false warnings,
// because a role is briefly unassignable whenever a node starts or stops.
const unassignableFor = 5 * time.Second

const (
	needsFeature  = "custom roles need feature version 2: upgrade every member, then run `forgeyard cluster activate`"
	needsReporter = "this node's health report does not list it: call Backend.SetReporter with a report that has RunnableRoles and PGWritable"
)

// unassignable records why a role cannot be assigned, and since when. Only the notifier goroutine uses it.
type unassignable struct {
	cause  string
	since  time.Time
	logged bool
}

// warnUnassignable logs a warning for each role that cannot be assigned here, once for each cause.
func (s *System) warnUnassignable(seen map[fsm.Role]unassignable) {
	view, reports, now := s.cfg.Backend.View(), s.cfg.Backend.Reports(), s.cfg.Now()
	_, leads := s.cfg.Backend.Leadership() // Only the leader receives health reports.
	own := slices.IndexFunc(reports, func(r cluster.NodeReport) bool { return r.Node == s.self.Node })
	for _, spec := range s.cfg.Roles {
		cause := ""
		switch {
		case spec.Role.Custom() && view.Initialised() && view.Feature < spec.Role.Feature():
			cause = needsFeature
		case leads && (own < 0 || !slices.Contains(reports[own].RunnableRoles, spec.Role)):
			cause = needsReporter
		}
		u := seen[spec.Role]
		if u.cause != cause {
			u = unassignable{cause: cause, since: now}
		}
		if cause != "" && !u.logged && now.Sub(u.since) >= unassignableFor {
			u.logged = true
			s.log.Warn("a role cannot be assigned to this node", "role", spec.Role, "cause", cause)
		}
		seen[spec.Role] = u
	}
}
