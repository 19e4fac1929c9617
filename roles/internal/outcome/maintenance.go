// This file blocks the promotion of a version whose watch period fell into a maintenance, when no visitor could reach it.

package outcome

import "time"

// maintenanceSQL selects the maintenance periods, oldest first, of the environment that gates the row p of forge.promotions. The result is a []Period.
const maintenanceSQL = `(
  SELECT coalesce(ge.past_maintenance, '[]') || CASE WHEN ge.maintenance IS NULL THEN '[]' ELSE jsonb_build_array(ge.maintenance) END
    FROM forge.channels gc JOIN forge.environments ge ON ge.name = gc.after WHERE (gc.project, gc.name) = (p.project, p.channel))`

// Period is a span of time during which an environment is in maintenance.
type Period struct {
	Since time.Time `json:"since"`
	Until time.Time `json:"until"` // zero while it lasts
}

// hiddenByMaintenance reports whether maintenance mode kept visitors from testing the version. That is the case
// if the version was live during maintenance, and was never open to visitors for one uninterrupted watch period.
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
