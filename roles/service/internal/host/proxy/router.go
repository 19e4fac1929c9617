// This file holds the stage that passes some paths of an environment's domains to the chains of other environments.

package proxy

import (
	"maps"
	"net/http"
	"slices"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/access"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/exchange"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/paths"
)

// router handles the requests for the domains of an environment with routes. It never changes.
type router struct {
	table paths.Table
	// In these maps, "" stands for the owner. Its rules apply to every path, so it has an empty gate here.
	targets map[string]http.Handler
	gates   map[string]*access.Gate
	refusal http.Handler
}

// routing returns the handler for the domains of an environment. A request enters a target's chain directly, so the
// target's own routes never apply. A target that this host lacks has no process, and so answers 503.
func (p *Proxy) routing(owner *environment, routes map[string]string) http.Handler {
	if len(routes) == 0 {
		return owner
	}
	r := &router{
		table: paths.NewTable(routes), targets: map[string]http.Handler{}, gates: map[string]*access.Gate{"": {}},
	}
	r.refusal = owner.entrance(http.HandlerFunc(refuseAmbiguous), &owner.gate)
	for _, name := range routes {
		r.gates[name] = &p.environment(name).gate
	}
	all := slices.Collect(maps.Values(r.gates))
	r.targets[""] = owner.entrance(access.HidePasswords(all, owner.content), &owner.gate)
	for _, name := range routes {
		target := p.environment(name)
		r.targets[name] = target.entrance(access.HidePasswords(all, target.content), &owner.gate, &target.gate)
	}
	return r
}

func (r *router) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	choice, ok := r.table.Choose(req)
	hasOtherRules := func(other string) bool { return !r.gates[other].HasRulesOf(r.gates[choice.Target]) }
	if !ok || slices.ContainsFunc(choice.IgnoringCase, hasOtherRules) {
		r.refusal.ServeHTTP(w, req)
		return
	}
	r.targets[choice.Target].ServeHTTP(w, req)
}

func refuseAmbiguous(w http.ResponseWriter, _ *http.Request) {
	x := exchange.Of(w)
	x.Local = true
	x.SkipCount()
	http.Error(w, "this path is ambiguous; check its case, "+
		"and write it without dot segments, doubled slashes or needless escapes", http.StatusBadRequest)
}
