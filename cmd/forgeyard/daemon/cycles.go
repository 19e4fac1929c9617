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

// laterConsensus holds the Raft backend and the boot witness once they have been created. It breaks an initialization cycle: both
// need the node-to-node endpoint, and the endpoint needs both for its handshakes. A peer may connect while the fields are still nil.
type laterConsensus struct {
	backend atomic.Pointer[cluster.Backend]
	boots   atomic.Pointer[bootwitness.Witness] // always nil in standalone mode
}

// laterParts holds two components that the modules need, but that can be created only after the modules.
type laterParts struct {
	// Authority gives the modules the fleet's status, which they need to explain why a run is waiting. It is assigned late,
	// because that status is itself built from the modules' roles. It is set before any role starts or any route is served.
	scheduler.Authority

	// api is assigned late in startup, to break a dependency cycle. The API server is built from the modules' routes, but some modules need the
	// server, for the console and to drain the node. HTTP handlers can rely on api being set. Roles and RPC handlers may still find it nil.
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

// servingButForDrain returns nil if the daemon is ready, or would be if it were not drained. It ignores the readiness check "membership".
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
