// GET /status: the anonymous projection. It has no node names, module names, tokens or free-form text.

package api

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/participant"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/record"
)

const (
	publicReceipts = 5
	// publicMaxAge keeps anonymous callers from loading PostgreSQL.
	publicMaxAge = time.Second
)

// The values of publicStatus.State.
const (
	stateServing   = "serving"
	stateDeploying = "deploying"
	stateDegraded  = "degraded"
)

type publicStatus struct {
	State       string                  `json:"state"`
	Stage       record.Phase            `json:"stage,omitempty"`
	Convergence participant.Convergence `json:"boot_convergence,omitempty"`
	SHA         string                  `json:"sha,omitempty"`
	Modules     *int                    `json:"modules,omitempty"`
	CheckedMS   *int64                  `json:"target_checked_ms_ago,omitempty"` // freshness of this node's copy of the live target
	Receipts    []publicReceipt         `json:"receipts,omitempty"`
}

type publicReceipt struct {
	SHA          string       `json:"sha"`
	State        record.State `json:"state"`
	Modules      int          `json:"modules"`
	Nodes        []publicNode `json:"nodes"`
	DurationMS   int64        `json:"duration_ms"`
	PushToLiveMS *int64       `json:"push_to_live_ms,omitempty"`
	CompletedAt  time.Time    `json:"completed_at"`
}

type publicNode struct {
	Position int                `json:"position"` // 1 is the canary
	State    record.NodeOutcome `json:"state,omitempty"`
}

type publicCache struct {
	turn    chan struct{} // held while the fields are used
	at      time.Time
	targets []record.Target
}

// recent returns the newest targets; the last known ones while PostgreSQL is away.
func (a *API) recent(ctx context.Context) []record.Target {
	c := &a.public
	select {
	case c.turn <- struct{}{}:
		defer func() { <-c.turn }()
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
	if report.Convergence == participant.Degraded || report.Convergence == participant.Converging {
		access.WriteJSON(w, http.StatusOK, publicStatus{State: stateDegraded, Convergence: report.Convergence})
		return
	}
	g := a.cfg.Node.Serving()
	defer g.Release()
	s := publicStatus{State: stateServing, Convergence: report.Convergence, SHA: shortSHA(g.Identity.SourceSHA), Modules: new(len(g.Manifest.Modules))}
	if !report.Ready {
		s.State = stateDeploying
	}
	if at := a.cfg.Node.Checked(); !at.IsZero() {
		s.CheckedMS = new(a.cfg.Now().Sub(at).Milliseconds())
	}
	for _, t := range a.recent(r.Context()) {
		if t.State == record.Deploying && !report.Ready {
			s.Stage = t.Deployment.Phase
		}
		if t.Receipt != nil && len(s.Receipts) < publicReceipts {
			s.Receipts = append(s.Receipts, anonymous(t))
		}
	}
	access.WriteJSON(w, http.StatusOK, s)
}

func anonymous(t record.Target) publicReceipt {
	r := t.Receipt
	p := publicReceipt{
		SHA: shortSHA(r.SourceSHA), State: r.Outcome, Modules: len(t.Modules),
		DurationMS: r.CompletedAt.Sub(r.StartedAt).Milliseconds(), PushToLiveMS: r.PushToLiveMS, CompletedAt: r.CompletedAt,
	}
	for i, m := range r.ExpectedNodes {
		p.Nodes = append(p.Nodes, publicNode{Position: i + 1, State: r.NodeOutcomes[m.Node]})
	}
	return p
}
