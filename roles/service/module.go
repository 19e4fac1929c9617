// Package service rolls releases out to hosts. This package is the daemon's side: the routes, the hosts' links, and the
// loops for rollouts, tasks and certificates. DESIGN.md describes both sides.
package service

import (
	"context"
	"io"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/vault"
	"github.com/forgeyard/forgeyard/roles/module"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/api"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/coordinator"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/gateway"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/issuer"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/service/servicefile"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport"
)

// Options holds hooks for test harnesses. Production uses the zero value.
type Options struct {
	// Before is a hook that runs just before the coordinator stores a rollout's phase. It also runs before
	// the receipt is stored, with an empty phase. It may block to simulate a paused process.
	Before func(environment string, phase model.Phase)
	// Authority overrides the HTTP transport for requests to the ACME certificate authority.
	Authority http.RoundTripper
}

// ModuleConfig holds the subsystem's settings and dependencies, other than the module.Host.
type ModuleConfig struct {
	Options
	Retention time.Duration // how long finished rollouts are kept; 0 means forever
	Runnable  bool          // true if this daemon is configured to run the DeploymentCoordinator role
	Vault     *vault.Vault  // holds stored secrets; if nil, hosts get none
	ACME      config.ACME
	Console   Console
	FleetLog  pglog.Shared // restores moments of the databases in the fleet's Patroni; may be nil
	// ReadService parses service.yaml. It defaults to servicefile.ReadService.
	ReadService func(name string, r io.Reader, check func(model.Service) error) (model.Service, error)
	// CheckShipment returns an error if a request of forgeyard ship must not deploy the version. If it is nil, only the client checks that.
	CheckShipment func(ctx context.Context, s model.Shipment, version string) error
}

// Previewer ships and erases previews for the caller in ctx, without checking its permissions.
type Previewer interface {
	ShipPreview(ctx context.Context, fence store.Fence, name string, in model.PreviewRequest) (model.Preview, error)
	ErasePreview(ctx context.Context, fence store.Fence, name string, in model.PreviewDeletion) error
}

// Coordinated holds this package's loops that must run only on the daemon that owns the DeploymentCoordinator role.
type Coordinated struct {
	loops     []actors.Loop
	reconcile func(context.Context, cluster.RoleGuard) (string, error)
	placement func(context.Context) (diagnosis.Placement, error)
	previews  Previewer
}

// Previews lets builds ship previews. It works on any daemon.
func (c Coordinated) Previews() Previewer { return c.previews }

// Placement reads where the services run. It works on any daemon.
func (c Coordinated) Placement(ctx context.Context) (diagnosis.Placement, error) {
	return c.placement(ctx)
}

// AddTo adds the service module's loops to a role. It also extends the role's Reconcile function to report on rollouts.
func (c Coordinated) AddTo(role *actors.RoleSpec) {
	role.Loops = append(role.Loops, c.loops...)
	reconcile := role.Reconcile
	role.Reconcile = func(ctx context.Context, g cluster.RoleGuard) (string, error) {
		found, err := reconcile(ctx, g)
		if err != nil {
			return "", err
		}
		rollouts, err := c.reconcile(ctx, g)
		return found + "; " + rollouts, err
	}
}

// Module is like New, but runs all of the coordinator's work in one loop. A failure of one part therefore restarts the others too.
func Module(host module.Host, cfg ModuleConfig) (m module.Module, rollouts actors.Loop, err error) {
	m, coordinated, err := New(host, cfg)
	return m, actors.Loop{Name: "services", Run: func(ctx context.Context, g cluster.RoleGuard) error {
		var parts []actors.Service
		for _, l := range coordinated.loops {
			parts = append(parts, actors.Service{Name: l.Name, Run: func(ctx context.Context) error { return l.Run(ctx, g) }})
		}
		return actors.Together(ctx, parts...)
	}}, err
}

// New makes the subsystem. It starts nothing.
func New(host module.Host, cfg ModuleConfig) (m module.Module, coordinated Coordinated, err error) {
	if cfg.ReadService == nil {
		cfg.ReadService = servicefile.ReadService
	}
	releases, view := record.Releases{Store: host.Store, Read: cfg.ReadService}, host.Coordination.View
	var kept artifact.Kept
	if host.Blobs != nil {
		if kept, err = artifact.KeptIn(host.Blobs); err != nil {
			return m, coordinated, err
		}
		releases.Files = kept
	}
	if cfg.Before == nil {
		cfg.Before = func(string, model.Phase) {}
	}
	if cfg.Authority == nil {
		if cfg.Authority, err = authorityTransport(cfg.ACME); err != nil {
			return m, coordinated, err
		}
	}
	certificates := issuer.New(issuer.Config{
		Store: host.Store, Vault: cfg.Vault, View: view, Bus: host.Bus, Logger: host.Logger,
		Email: cfg.ACME.Email, Directory: cfg.ACME.Directory, Transport: cfg.Authority,
	})
	links := gateway.New(gateway.Config{
		Store: host.Store, Files: kept, Vault: cfg.Vault, View: view, Bus: host.Bus,
		Node: host.Self.Node, Peers: host.Endpoint, Logger: host.Logger,
		FleetLog: cfg.FleetLog,
	})
	rollouts := coordinator.New(coordinator.Config{
		Store: host.Store, View: view, Bus: host.Bus, Releases: releases, Retention: cfg.Retention, Before: cfg.Before, Logger: host.Logger,
		ConsoleName: cfg.Console.Name,
	})
	coordinated = Coordinated{loops: append(rollouts.Loops(), certificates.Loop()), reconcile: rollouts.Reconcile}
	routes := api.API{
		Store: host.Store, View: view, Bus: host.Bus, Releases: releases, Runnable: cfg.Runnable, Logger: host.Logger,
		CheckShipment: cfg.CheckShipment,
		AwaitLog:      links.AwaitLog,
		ReadLog:       links.Logs, CheckSecrets: links.CheckSecrets, Stream: links.Stream, Transfer: links.Transfer, LookUpImage: links.LookUpImage,
		Node: host.Self.Node.String(), Reports: &cluster.Hints{}, Console: cfg.Console.Name,
	}
	host.Bus.Subscribe(events.Rollouts, routes.Reports.Notify)
	routes.ACME, routes.Vault, routes.FleetLog = cfg.ACME.Directory != "", cfg.Vault, cfg.FleetLog
	rollouts.RequestFor = routes.RequestFor
	coordinated.placement, coordinated.previews = routes.Placement, routes
	services := []actors.Service{{Name: "host-links", Run: links.Run}}
	if cfg.Console.Name != "" {
		services = append(services, actors.Service{Name: "console-name", Run: func(ctx context.Context) error { return cfg.Console.register(ctx, host) }})
	}
	return module.Module{
		Name: "service-rollouts", Routes: routes.Routes(), Findings: routes.Findings,
		Services:    services,
		Collectors:  []prometheus.Collector{rollouts.Collector(), &links.Traffic, api.Gauges{API: routes, Self: host.Self.Node}},
		ServeAgents: func(e *transport.Endpoint) { e.HandleStream(transport.FamilyHost, links.Serve) },
	}, coordinated, nil
}
