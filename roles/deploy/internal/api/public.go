// This file serves GET /status to anonymous callers. The response has no node names, module names, tokens or free-form
// text.

package api

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
)

const (
	publicReceipts = 5
	// publicMaxAge is how long the status is cached, so that anonymous callers cannot overload PostgreSQL.
	publicMaxAge = time.Second
)

// The values of publicStatus.State.
const (
	stateServing   = "serving"
	stateDeploying = "deploying"
	stateDegraded  = "degraded"
)

type publicCache struct {
	lock    chan struct{} // a lock that guards the other fields
	at      time.Time
	targets []model.Target
}

// recent returns the newest deployment requests. While PostgreSQL is unavailable, it returns the last ones that it read.
func (a *API) recent(ctx context.Context) []model.Target {
	c := &a.public
	select {
	case c.lock <- struct{}{}:
		defer func() { <-c.lock }()
	case <-ctx.Done():
		return nil
	}
	if a.cfg.Now().Sub(c.at) >= publicMaxAge {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), publicMaxAge)
		defer cancel()
		if targets, err := a.cfg.DB.List(ctx, 0, defaultPage); err == nil {
			c.targets = targets
		}
		c.at = a.cfg.Now()
	}
	return c.targets
}

func shortSHA(sha string) string { return fmt.Sprintf("%.7s", sha) }

func (a *API) publicStatus(w http.ResponseWriter, r *http.Request) {
	report := a.cfg.Node.Report()
	if report.Convergence == model.Degraded || report.Convergence == model.Converging {
		access.WriteJSON(w, http.StatusOK, model.PublicStatus{State: stateDegraded, Convergence: report.Convergence})
		return
	}
	g := a.cfg.Node.Serving()
	defer g.Release()
	s := model.PublicStatus{State: stateServing, Convergence: report.Convergence, SHA: shortSHA(g.Identity.SourceSHA), Modules: new(len(g.Manifest.Modules))}
	if !report.Ready {
		s.State = stateDeploying
	}
	if at := a.cfg.Node.Checked(); !at.IsZero() {
		s.CheckedMS = new(a.cfg.Now().Sub(at).Milliseconds())
	}
	for _, t := range a.recent(r.Context()) {
		if t.State == model.Deploying && !report.Ready {
			s.Stage = t.Deployment.Phase
		}
		if t.Receipt != nil && len(s.Receipts) < publicReceipts {
			s.Receipts = append(s.Receipts, anonymous(t))
		}
	}
	access.WriteJSON(w, http.StatusOK, s)
}

func anonymous(t model.Target) model.PublicReceipt {
	r := t.Receipt
	p := model.PublicReceipt{
		SHA: shortSHA(r.SourceSHA), State: r.Outcome, Modules: len(t.Modules),
		DurationMS: r.CompletedAt.Sub(r.StartedAt).Milliseconds(), PushToLiveMS: r.PushToLiveMS, CompletedAt: r.CompletedAt,
	}
	for i, m := range r.ExpectedNodes {
		p.Nodes = append(p.Nodes, model.PublicNode{Position: i + 1, State: r.NodeOutcomes[m.Node]})
	}
	return p
}
