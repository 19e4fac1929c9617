// The daemon's side of services: the routes, the hosts' links, and the loop that drives rollouts.

package service

import (
	"io"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/internal/vault"
	"github.com/forgeyard/forgeyard/roles/module"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/api"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/gateway"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/issuer"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/lane"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/service/servicefile"
	"github.com/forgeyard/forgeyard/transport"
)

// Options are for harnesses; the zero value is for production.
type Options struct {
	// Before is called before a rollout's phase is stored, and with "" before its receipt is. It may block, as a
	// stopped process does.
	Before func(environment string, phase model.Phase)
}

// ModuleConfig is what the subsystem uses besides its host.
type ModuleConfig struct {
	Options
	Retention time.Duration // of rollouts that have ended; 0: they stay
	Runnable  bool          // this daemon's configuration has the DeploymentCoordinator
	Vault     *vault.Vault  // of stored secrets; nil: hosts get none
	ACME      config.ACME
	// ReadService replaces the parser of service.yaml; nil is servicefile.ReadService.
	ReadService func(name string, r io.Reader, check func(model.Service) error) (model.Service, error)
}

// Module makes the subsystem, and the loop that must run in the DeploymentCoordinator's role. It starts nothing.
func Module(host module.Host, cfg ModuleConfig) (m module.Module, rollouts actors.Loop, err error) {
	if cfg.ReadService == nil {
		cfg.ReadService = servicefile.ReadService
	}
	releases, view := record.Releases{Store: host.Store, Read: cfg.ReadService}, host.Coordination.View
	if host.Blobs != nil {
		if releases.Files, err = artifact.KeptIn(host.Blobs); err != nil {
			return m, rollouts, err
		}
	}
	if cfg.Before == nil {
		cfg.Before = func(string, model.Phase) {}
	}
	authority, err := authorityTransport(cfg.ACME)
	if err != nil {
		return m, rollouts, err
	}
	certificates := issuer.New(issuer.Config{
		Store: host.Store, Vault: cfg.Vault, Bus: host.Bus, Email: cfg.ACME.Email, Directory: cfg.ACME.Directory, Transport: authority, Logger: host.Logger,
	})
	links := gateway.New(gateway.Config{Store: host.Store, Files: releases.Files, Vault: cfg.Vault, View: view, Bus: host.Bus, Node: host.Self.Node, Peers: host.Endpoint, Logger: host.Logger})
	coordinator := lane.New(lane.Config{Store: host.Store, View: view, Bus: host.Bus, Releases: releases, Retention: cfg.Retention, Before: cfg.Before, Issue: certificates.Step, Logger: host.Logger})
	routes := api.API{Store: host.Store, View: view, Bus: host.Bus, Releases: releases, Runnable: cfg.Runnable, ReadLog: links.Logs, CheckSecrets: links.CheckSecrets, Stream: links.Stream}
	routes.ACME, routes.Vault = cfg.ACME.Directory != "", cfg.Vault
	return module.Module{
		Name: "service-rollouts", Routes: routes.Routes(), Findings: routes.Findings,
		Background:  []actors.Service{{Name: "hosts", Run: links.Run}},
		Collectors:  []prometheus.Collector{coordinator.Collector(), &links.Traffic, api.Gauges{API: routes, Self: host.Self.Node}},
		ServeAgents: func(e *transport.Endpoint) { e.HandleStream(transport.FamilyHost, links.Serve) },
	}, coordinator.Loop(), nil
}
