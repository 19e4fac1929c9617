// This file compares the cluster status that different daemons report.

package shell

import (
	"context"
	"sync"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/client"
)

// FleetStatus is one daemon's cluster status, together with the differing reports of other daemons.
type FleetStatus struct {
	health.ClusterStatus
	OtherViews []otherView `json:"other_views,omitempty"`
}

type otherView struct {
	Name     string          `json:"observed_by_name"`
	Headline health.Headline `json:"headline"`
	Reasons  []string        `json:"reasons"`
}

func hasQuorum(s health.ClusterStatus) bool {
	return s.Headline != health.NoQuorum && s.Headline != health.Unknown
}

// BestStatus fetches the cluster's status, preferably from a daemon that is in contact with a quorum. Later API calls try that daemon first.
func (a *App) BestStatus(ctx context.Context) (best FleetStatus, err error) {
	err = a.Call(ctx, func(ctx context.Context, c *client.Client) error {
		if best.ClusterStatus, err = c.ClusterStatus(ctx); err != nil || hasQuorum(best.ClusterStatus) {
			return err
		}
		others := c.Others()
		answers := make([]health.ClusterStatus, len(others))
		var wg sync.WaitGroup
		for i, other := range others {
			wg.Go(func() { answers[i], _ = other.ClusterStatus(ctx) }) // an endpoint that does not answer is left out
		}
		wg.Wait()
		first := best.ClusterStatus
		for i, s := range answers {
			if s.Headline == "" || s.ObservedBy == first.ObservedBy || !first.ClusterID.IsZero() && s.ClusterID != first.ClusterID {
				continue
			}
			if hasQuorum(s) && !hasQuorum(best.ClusterStatus) {
				s, best.ClusterStatus = best.ClusterStatus, s
				c.Prefer(others[i])
			}
			if !hasQuorum(s) {
				best.OtherViews = append(best.OtherViews, otherView{Name: s.ObservedName, Headline: s.Headline, Reasons: s.Reasons})
			}
		}
		return nil
	})
	return best, err
}

func (p *Painter) OtherViews(s FleetStatus) {
	for _, v := range s.OtherViews {
		reason := ""
		if len(v.Reasons) > 0 {
			reason = ": " + v.Reasons[0]
		}
		if hasQuorum(s.ClusterStatus) {
			p.Prose("other view: %s is cut off from the quorum that %s sees, and says %s%s", v.Name, s.ObservedName, p.Bad(string(v.Headline)), reason)
		} else {
			// Do not say that this daemon agrees with the main status. The main status may be newer, or may be printed without its headline.
			p.Prose("other view: %s says %s%s", v.Name, p.Bad(string(v.Headline)), reason)
		}
	}
}

// With returns a copy of r whose output also lists the daemons that disagree about the cluster's status.
func (r Result) With(s FleetStatus) Result {
	draw := r.Draw
	r.Draw = func(p *Painter) {
		draw(p)
		p.OtherViews(s)
	}
	return r
}

// CallBest calls a method at a daemon that has a quorum, if there is one. It also returns the status that the other daemons report.
func CallBest[T any](ctx context.Context, a *App, m Method[T]) (doc T, s FleetStatus, err error) {
	if len(a.EndpointNames()) > 1 {
		s, _ = a.BestStatus(ctx) // The error is ignored, because the request that follows reports any problem.
	}
	doc, err = Call(ctx, a, m)
	return doc, s, err
}
