// Package module defines how a subsystem becomes part of a daemon. Forgeyard's own subsystems and those of an embedder
// use the same interface: a function that receives a [Host] and returns a [Module].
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

// Module describes one subsystem of the daemon. Only Name is required.
type Module struct {
	// Name consists of lower-case letters, digits and underscores.
	Name string
	// Role describes work that runs on only one node of the fleet at a time. A custom module may leave Role.Raise
	// nil. It then defaults to Store.RaiseFence, which blocks database writes by the role's previous owners.
	Role *actors.RoleSpec
	// RoleName is the display name of an embedder's role, such as "Counter". It appears in tables and in role_name
	// fields.
	RoleName string
	// Services run on every node.
	Services []actors.Service
	// Background is work that starts as soon as the module is created, and runs until the daemon stops. Unlike a
	// service, it runs outside the actor tree, and an error that it returns stops the daemon. It is restarted after a
	// panic. The doctor command shows its panics, and the failures that it passes to [actors.Report]. Forgeyard's own
	// modules use Services instead.
	Background []actors.Service
	// Routes are served on the API's listener and on the administration socket.
	Routes []access.Route
	// PrivateRoutes are served only on the administration socket.
	PrivateRoutes []access.Route
	Collectors    []prometheus.Collector
	// Checks are conditions of readiness. The result of each is cached for a second.
	Checks []Check
	// UncachedChecks are like Checks, but are evaluated anew for every readiness request.
	UncachedChecks []Check
	// Permissions lists the permissions that the module defines, such as "counter.read". Its routes can require them,
	// and tokens can hold them.
	Permissions []access.Permission
	// Migrations holds SQL migrations in goose format. They may only add to the schema. The module's role starts once they are
	// applied. Built-in modules leave this nil, because their migrations are in package migrations and run before Raft starts.
	Migrations fs.FS
	// Findings returns the module's contribution to the doctor command. It must return by the context's deadline.
	Findings func(context.Context) []health.Finding
	// ServeAgents registers handlers on the agents' endpoint as soon as that opens, which is after the roles have
	// started. It is never called on a daemon without a certificate.
	ServeAgents func(*transport.Endpoint)
	// Close releases the module's resources. The daemon calls it once during shutdown, after the roles and the API have
	// stopped.
	Close func(context.Context) error
}

// Check is one condition of readiness. Ask returns nil if the condition holds.
type Check struct {
	Name string
	Ask  func(ctx context.Context) error
}

// Host holds the dependencies that a daemon provides to a module.
type Host struct {
	Self         cluster.Identity
	Store        *store.Store
	Coordination cluster.Backend
	Blobs        artifact.Store // nil if no artifact store is configured
	Bus          *events.Bus
	DataDir      string
	Logger       *slog.Logger
	Now          func() time.Time

	Endpoint *transport.Endpoint   // reaches the other daemons; nil in standalone mode
	Scopes   *exclusive.Operations // the cluster's exclusive operations
	Audit    cluster.Audit
}

// New creates a module while the daemon starts. It must not start goroutines; use Module.Services for those.
type New func(Host) (Module, error)
