// Asking the other endpoints when the first has no quorum: it may only be cut off.

package cli

import (
	"context"
	"sync"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/client"
)

// fleetStatus is a status, and what other endpoints said instead.
type fleetStatus struct {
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

// bestStatus returns the status of an endpoint that has a quorum, if there is one. Later calls begin at that endpoint.
func (a *app) bestStatus(ctx context.Context) (best fleetStatus, err error) {
	err = a.call(ctx, func(ctx context.Context, c *client.Client) error {
		if best.ClusterStatus, err = c.ClusterStatus(ctx); err != nil || hasQuorum(best.ClusterStatus) {
			return err
		}
		others := c.Others()
		answers := make([]health.ClusterStatus, len(others))
		var wg sync.WaitGroup
		for i, other := range others {
			wg.Go(func() { answers[i], _ = other.ClusterStatus(ctx) }) // one that is silent has no view to show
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

func (p *painter) otherViews(s fleetStatus) {
	for _, v := range s.OtherViews {
		reason := ""
		if len(v.Reasons) > 0 {
			reason = ": " + v.Reasons[0]
		}
		if hasQuorum(s.ClusterStatus) {
			p.prose("other view: %s is cut off from the quorum that %s sees, and says %s%s", v.Name, s.ObservedName, p.bad(string(v.Headline)), reason)
		} else {
			p.prose("other view: %s says %s too%s", v.Name, p.bad(string(v.Headline)), reason)
		}
	}
}

// with adds the other views to what a result draws.
func (r result) with(s fleetStatus) result {
	draw := r.draw
	r.draw = func(p *painter) {
		draw(p)
		p.otherViews(s)
	}
	return r
}

// callBest calls an endpoint that has a quorum, if there is one, and also returns what the others see.
func callBest[T any](ctx context.Context, a *app, m method[T]) (doc T, s fleetStatus, err error) {
	if len(a.endpointNames()) > 1 {
		s, _ = a.bestStatus(ctx) // the request itself reports what is wrong
	}
	doc, err = call(ctx, a, m)
	return doc, s, err
}
