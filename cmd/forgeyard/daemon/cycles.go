// This file holds the references from a part of the daemon to a part that is built after it.
//
// Three more such cycles are resolved where they arise: policy checks in addRoles, the health report in healthReporter,
// and doctor, which examines every part, in bindExaminer.

package daemon

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recovery/bootwitness"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server"
	"github.com/forgeyard/forgeyard/roles/scheduler"
)

// laterConsensus breaks an initialization cycle. Raft and the boot witness need the node-to-node endpoint, and the endpoint's handshakes
// consult both of them. (The boot witness detects a restored data directory.) A peer may connect while these fields are still nil.
type laterConsensus struct {
	backend atomic.Pointer[cluster.Backend]
	boots   atomic.Pointer[bootwitness.Witness] // always nil in standalone mode
}

// laterParts holds two components that the modules need, but that can be created only after the modules.
type laterParts struct {
	// Authority breaks a dependency cycle. The fleet's status is built from the modules' roles, but the modules need
	// that status to explain why a run is waiting. The field is set before any role starts or any route is served.
	scheduler.Authority

	// api is set late, to break a dependency cycle. The API is built from the modules' routes, but the console and the draining of
	// a node both need the API. The field is set before any route is served, but roles and calls from peers may still find it nil.
	api atomic.Pointer[apiServer]
}

// apiServer is the running API.
type apiServer struct {
	*server.Server
	checks      *server.Checks
	permissions []access.Permission // the permissions that modules have added
}

func (l *laterParts) serveInternal(w http.ResponseWriter, r *http.Request) {
	l.api.Load().ServeInternal(w, r)
}

func (l *laterParts) permissions() []access.Permission { return l.api.Load().permissions }

func (l *laterParts) mountedRoutes() []access.Route {
	shared, _ := l.api.Load().Routes()
	return shared
}

func (l *laterParts) awaitRequests(ctx context.Context) (unfinished int) {
	if api := l.api.Load(); api != nil {
		return api.AwaitRequests(ctx)
	}
	return 0
}

// servingButForDrain runs all readiness checks except the drain check. It tells whether a drained node would be ready.
func (l *laterParts) servingButForDrain(ctx context.Context) error {
	api := l.api.Load()
	if api == nil {
		return errors.New("the daemon is still starting")
	}
	for _, r := range api.checks.Run(ctx) {
		if r.Err != nil && r.Name != "membership" {
			return fmt.Errorf("%s: %w", r.Name, r.Err)
		}
	}
	return nil
}
