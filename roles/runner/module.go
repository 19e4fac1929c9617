// This file assembles the daemon module from the routes of runs and agents, and the agents' sessions.

package runner

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/module"
	"github.com/forgeyard/forgeyard/roles/runner/internal/gateway"
	"github.com/forgeyard/forgeyard/roles/runner/internal/runapi"
	"github.com/forgeyard/forgeyard/transport"
)

// beatsPerLease is the number of heartbeats in one lease TTL. It matches the default timing.
const beatsPerLease = 6

// ModuleConfig holds the module's settings, and the dependencies that module.Host does not provide.
type ModuleConfig struct {
	Admit    runapi.Admit  // nil admits every run
	LeaseTTL time.Duration // LeaseTTL must match the scheduler's. Zero selects the default.
	// Patience is how long a Raft follower waits for a silent leader. Setting it lets agents switch away
	// from a dead daemon early. If it is 0, they wait for their connection to time out.
	Patience time.Duration
	// Secrets returns the secret values for the job that the agent runs under the given lease. If Secrets
	// is nil, agents' requests for secrets are refused.
	Secrets func(ctx context.Context, agent, lease string) (map[string]string, error)
}

// Module returns the daemon module that manages runs and agents, and the API through which other
// modules submit runs. Jobs run even without an artifact store, but only the tail of their log is kept.
func Module(host module.Host, cfg ModuleConfig) (module.Module, *API, error) {
	bus, view := host.Bus, host.Coordination.View
	links := SessionsConfig{Store: host.Store.LeaseWork(), Node: host.Self.Node.String(), Wake: func() { bus.Notify(events.Work) }, Logger: host.Logger}
	leaders := &leaders{backend: host.Coordination}
	links.Lost, links.Patience = leaders.lost, cfg.Patience
	if cfg.LeaseTTL > 0 {
		links.Timing = Timing{LeaseTTL: cfg.LeaseTTL, Heartbeat: cfg.LeaseTTL / beatsPerLease}
	}
	served := APIConfig{
		Store: host.Store, Notify: bus.Notify, Subscribe: bus.Subscribe, Audit: host.Audit, Logger: host.Logger, Admit: cfg.Admit,
		Whose: func() (fsm.NodeID, fsm.Epoch) { return host.Self.Node, view().Epoch },
	}
	var collectors []prometheus.Collector
	if host.Blobs != nil {
		logs, err := artifact.NewLogs(host.Blobs, host.Store)
		if err != nil {
			return module.Module{}, nil, err
		}
		if served.Images, err = artifact.KeptIn(host.Blobs); err != nil { // An embedding program's custom artifact store may not support images.
			host.Logger.Warn("jobs cannot push images", "err", err)
		}
		transfers := gateway.NewTransfers(gateway.TransfersConfig{
			Store: host.Store, Blobs: host.Blobs, Logs: logs, Logged: func() { bus.Notify(events.Logs) }, Logger: host.Logger,
			Secrets: cfg.Secrets, Images: served.Images,
		})
		links.Transfers, collectors = transfers, transfers.Collectors()
		served.Blobs, served.Sources, served.Logs = host.Blobs, artifact.Sources{Store: host.Blobs}, logs
	}
	sessions, api := NewSessions(links), NewAPI(served)
	bus.Subscribe(events.Orders, sessions.Wake)
	bus.Subscribe(events.Cancels, sessions.Wake)
	attached := make(chan struct{})
	onceAttached := func(run func(context.Context) error) func(context.Context) error {
		return func(ctx context.Context) error {
			select {
			case <-attached:
				return run(ctx)
			case <-ctx.Done():
				return nil
			}
		}
	}
	return module.Module{
		Name: "job-runner", Routes: api.Routes(), Collectors: append(collectors, sessions.Collectors()...),
		ServeAgents: func(agents *transport.Endpoint) {
			Attach(agents, sessions)
			close(attached)
		},
		Services: []actors.Service{
			{Name: "agent-sessions", Run: onceAttached(sessions.Run)},
			{Name: "agent-leader-watch", Run: onceAttached(func(ctx context.Context) error {
				leaders.follow(ctx)
				return nil
			})},
		},
	}, api, nil
}
