// Package module is the one seam through which a subsystem, Forgeyard's or an embedder's, becomes part of a daemon.
// A subsystem receives a Host and returns a Module.
package module

import (
	"context"
	"io/fs"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/exclusive"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport"
)

// Module is one subsystem of the daemon. Only Name is required.
type Module struct {
	Name     string           // lower-case letters, digits and underscores
	Role     *actors.RoleSpec // runs on the one node that owns the role; an embedder's Raise defaults to Store.RaiseFence
	RoleName string           // what tables and role_name call an embedder's role, such as "Counter"
	Services []actors.Service // run on every node
	// Background is work that starts as soon as the module is made and runs until the daemon stops. Unlike a service it
	// runs outside the actor tree, and an error that it returns ends the daemon. After a panic it is started again.
	// Its panics, and the failures that it passes to actors.Report, reach doctor. Forgeyard's own modules use Services.
	Background     []actors.Service
	Routes         []access.Route // on the API's listener and the administration socket
	PrivateRoutes  []access.Route // on the administration socket alone
	Collectors     []prometheus.Collector
	Checks         []Check // readiness; an answer serves for a second
	UncachedChecks []Check // readiness, asked at every probe
	// Permissions are the module's own, such as "counter.read". Its routes can demand them, and tokens can hold them.
	Permissions []access.Permission
	// Migrations are goose files that only expand the schema. The role starts once they are applied. Forgeyard's own
	// modules leave this nil: theirs are in package migrations and are applied before Raft starts.
	Migrations fs.FS
	// Findings is what the module adds to doctor. It must return by the context's deadline.
	Findings func(context.Context) []health.Finding
	// ServeAgents registers handlers on the agents' endpoint as soon as that opens, which is after the roles have
	// started. It is never called on a daemon without a certificate.
	ServeAgents func(*transport.Endpoint)
	// Close frees what the module holds. The daemon calls it once when it stops, after the roles and the API have ended.
	Close func(context.Context) error
}

// Check is one condition of readiness. Ask returns nil while it holds.
type Check struct {
	Name string
	Ask  func(ctx context.Context) error
}

// Host is what a daemon offers to a module.
type Host struct {
	Self         cluster.Identity
	Store        *store.Store
	Coordination cluster.Backend
	Blobs        artifact.Store // nil without an artifact store
	Bus          *events.Bus
	DataDir      string
	Logger       *slog.Logger
	Now          func() time.Time

	Endpoint *transport.Endpoint   // reaches the other daemons; nil in standalone mode
	Scopes   *exclusive.Operations // the cluster's exclusive operations
	Audit    cluster.Audit
}

// New makes a module for a starting daemon. It must start no goroutine: that is what Services are for.
type New func(Host) (Module, error)
