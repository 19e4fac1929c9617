// This file blocks a version's promotion if its environment was in maintenance during the watch period, because no visitor could reach it.

package outcome

import "time"

// maintenanceSQL is a subquery for a row of forge.promotions with the alias p. It finds the environment that
// the promotion's gate checks, and selects that environment's maintenance periods as a []Period, oldest first.
const maintenanceSQL = `(
  SELECT coalesce(ge.past_maintenance, '[]') || CASE WHEN ge.maintenance IS NULL THEN '[]' ELSE jsonb_build_array(ge.maintenance) END
    FROM forge.channels gc JOIN forge.environments ge ON ge.name = gc.after WHERE (gc.project, gc.name) = (p.project, p.channel))`

// Period is a span of time during which an environment is in maintenance.
type Period struct {
	Since time.Time `json:"since"`
	Until time.Time `json:"until"` // zero while the maintenance is in progress
}

// hiddenByMaintenance reports whether the version is unproven because visitors got the maintenance page while it
// was live. It returns false if the version also served visitors for a whole watch period without interruption.
func (g *Gate) hiddenByMaintenance() (hidden bool) {
	f := g.Facts
	if f.Rollout == nil {
		return false
	}
	watch, openSince, end := f.Rollout.Policy.WatchTime(), f.Rollout.FinishedAt, f.Now
	if f.Next != nil {
		end = f.Next.FinishedAt
	}
	for _, p := range g.Maintenance {
		switch {
		case !p.Until.IsZero() && !p.Until.After(openSince), f.Next != nil && !p.Since.Before(end):
		case watch == 0, p.Since.Sub(openSince) >= watch:
			return false
		case p.Until.IsZero():
			return true
		default:
			hidden, openSince = true, p.Until
		}
	}
	return hidden && end.Sub(openSince) < watch
}
