// This file decides whether the daemon is ready for requests during a deployment. It keeps requests from using policy modules that are not live yet.

package participant

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
)

// holdLimit is how long a client's request that needs a module waits for a deployment to finish.
const holdLimit = 5 * time.Second

// ErrHeld (FY-DEPLOY-005) means that the request must run a policy module, but this node is temporarily unable to run policy modules.
var ErrHeld = &cluster.Error{
	Kind: cluster.TransportFailure, Code: "FY-DEPLOY-005", Message: "this daemon cannot run modules now",
	Hint: "nothing was changed; try again, and see: forgeyard deploy status",
}

// Ready returns nil if no deployment is in progress and this node runs the live revision. It queries PostgreSQL first.
// That way the node is reported unready at once, even if it missed the message that a deployment started or finished.
func (n *Node) Ready(ctx context.Context) error {
	n.Refresh(ctx)
	if r := n.Report(); !r.Ready {
		return errors.New(r.Reason)
	}
	return nil
}

// Report returns the node's current state.
func (n *Node) Report() model.Report {
	n.mu.Lock()
	defer n.mu.Unlock()
	r := model.Report{
		Incarnation: n.cfg.Views.Self().Incarnation, Build: n.cfg.Build, ABI: n.cfg.Loader.ABI(), Allow: n.cfg.Allow, Coordinates: n.cfg.Coordinates,
		Revision: n.current.Identity.Revision, Convergence: n.convergence(), Reason: n.unready(),
	}
	r.Ready = r.Reason == ""
	for _, t := range n.open {
		if r.Transaction == "" || t.applied() {
			r.Transaction = t.state
		}
	}
	return r
}

// Checked returns when the node last read the live revision from PostgreSQL, or zero if it never has.
func (n *Node) Checked() time.Time {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.checked
}

// convergence reports the node's progress in loading the live revision of the policy modules. The caller must hold mu.
func (n *Node) convergence() model.Convergence {
	switch settled := len(n.open) > 0 || n.matchesLive(); {
	case n.checked.IsZero() && n.deployed:
		return model.Converging
	case settled && n.live.ID == "":
		return model.ImageOnly
	case settled:
		return model.Converged
	case n.failure != nil:
		return model.Degraded
	}
	return model.Converging
}

// unready returns the reason why the node cannot run modules, or "" if it can. The caller must hold mu.
func (n *Node) unready() string {
	if len(n.open) > 0 {
		return "a deployment is in flight"
	}
	switch c := n.convergence(); {
	case c == model.Degraded && n.unverified:
		return string(model.Unverified) + ": " + n.failure.Error()
	case c == model.Degraded:
		return "the live revision cannot be loaded: " + n.failure.Error()
	case c == model.Converging:
		return "the live revision is not loaded yet"
	case n.deploying != "":
		return "a deployment is in flight"
	}
	return ""
}

// Serving returns the policy modules that this node last knew to be live. It never returns those of a
// deployment in progress. The caller must release its reference to the result.
func (n *Node) Serving() *Generation {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.serving().retain()
}

func (n *Node) serving() *Generation {
	if t := n.appliedTransaction(); t != nil {
		return t.prior
	}
	return n.current
}

// Acquire returns the live policy modules for one request. The prefix selects, by name, the modules that the request needs. During
// a deployment, Acquire waits and then returns whichever revision is live. The caller must release the returned Generation.
func (n *Node) Acquire(ctx context.Context, prefix string) (g *Generation, held bool, err error) {
	n.refreshUntilIncluded(ctx)
	var limit <-chan time.Time
	for {
		n.mu.Lock()
		reason, changed := n.unready(), n.changed
		if reason == "" || !n.mayHaveModule(prefix) {
			defer n.mu.Unlock()
			return n.serving().retain(), limit != nil, nil
		}
		n.mu.Unlock()
		if limit == nil {
			limit = time.After(holdLimit)
		}
		select {
		case <-changed:
		case <-limit:
			return nil, true, ErrHeld.Because("this daemon cannot run modules now: %s", reason)
		case <-ctx.Done():
			return nil, true, ErrHeld.Wrap(ctx.Err(), "")
		}
	}
}

// refreshUntilIncluded reloads the live policy modules on each request while this node is still joining
// the cluster. Deployments skip a joining node, so it would otherwise keep using the old modules.
func (n *Node) refreshUntilIncluded(ctx context.Context) {
	if n.included.Load() {
		return
	}
	m, _ := n.cfg.Views.View().Member(n.cfg.Views.Self().Node)
	before := n.Checked()
	n.Refresh(ctx)
	if n.Checked().After(before) && (m.State == fsm.Active || m.State == fsm.Draining) {
		n.included.Store(true)
	}
}

// mayHaveModule reports whether a module with the given prefix exists in any revision that could be live. The caller must hold mu.
func (n *Node) mayHaveModule(prefix string) bool {
	names := slices.Concat(n.live.Modules, n.serving().Manifest.Names())
	for _, t := range n.open {
		names = append(names, t.candidate.Manifest.Names()...)
	}
	return n.checked.IsZero() && n.deployed || slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, prefix) })
}
