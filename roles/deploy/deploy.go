// Package deploy changes the policy modules of all daemons in one transaction, without a restart, and replaces the
// daemons' binary one node at a time. DESIGN.md describes both. Module authors use package guest, and embedders use
// package loader.
package deploy

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/admin"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cluster/exclusive"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/deploy/guest"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/admission"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/api"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/coordinator"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/participant"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/record"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/rolling"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/wasmhost"
	"github.com/forgeyard/forgeyard/roles/deploy/loader"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
	"github.com/forgeyard/forgeyard/roles/deploy/provider"
	"github.com/forgeyard/forgeyard/roles/events"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport"
)

// These are the names of the two background services that this package runs on every daemon.
const (
	ParticipantService = "deploy-participant"
	ConvergenceService = "deploy-convergence"
)

// Options holds the parts that an embedder or a test may replace. Production uses the zero value.
type Options struct {
	// Loader loads the modules; nil means WebAssembly.
	Loader loader.Loader
	// Intercept wraps this node's handling of each call, so that a harness can fail or delay it.
	Intercept func(ctx context.Context, m participant.Method, handle func() error) error
	// Stored is a test hook. It is called on the coordinator after a deployment's new phase or rolling step has been stored, and before the participants are
	// called.
	Stored func(ctx context.Context, p model.Phase)
}

// Config holds the subsystem's settings and dependencies.
type Config struct {
	Options
	Settings    config.Deploy
	Coordinates bool // Coordinates is set if this daemon may run the role.
	Build       string
	DataDir     string

	Store        *store.Store
	Blobs        artifact.Kept // nil without an artifact store
	Coordination cluster.Backend
	Scopes       *exclusive.Operations
	Endpoint     *transport.Endpoint // nil in standalone mode
	Bus          *events.Bus
	// Operator returns the operator that drains nodes. It is not called before the role starts.
	Operator func() *admin.Operator
	// Serving is the daemon's readiness check, except that it does not fail merely because the daemon is drained.
	Serving func(context.Context) error
	// Submit starts a run that a hook module has requested. See runner.API.Submit.
	Submit func(ctx context.Context, spec runs.RunSpec, key string) (id string, created bool, err error)
	Logger *slog.Logger
	Now    func() time.Time
}

// System is the deployment subsystem of one daemon. It can coordinate deployments, takes part in them, and serves their API routes.
type System struct {
	cfg         Config
	node        *participant.Node
	coordinator *coordinator.Coordinator
	api         *api.API
	modules     admission.Modules
	meter       *meter
	image       func() bundle.Digest
}

// Open creates the subsystem, and tries for at most five seconds to load the live revision.
func Open(ctx context.Context, cfg Config) (_ *System, err error) {
	if cfg.Loader == nil {
		cfg.Loader = wasmhost.New(wasmhost.Config{CacheDir: filepath.Join(cfg.DataDir, "cache", "compiled"), Logger: cfg.Logger})
	}
	if cfg.Stored == nil {
		cfg.Stored = func(context.Context, model.Phase) {}
	}
	s := &System{cfg: cfg, meter: newMeter(), image: sync.OnceValue(runningImage)}
	for hook := range cfg.Settings.HookKeys {
		if _, err := s.secret(hook); err != nil {
			return nil, &config.Error{Code: config.CodeInvalid, Path: "deploy.hook_keys", Err: err, Hint: "name a file or variable that holds the secret"}
		}
	}
	set, db := cfg.Settings, record.DB{Store: cfg.Store}
	changed := func() { cfg.Bus.Notify(events.Deploys) }
	s.node, err = participant.New(ctx, participant.Config{
		DB: db, Blobs: cfg.Blobs, Views: cfg.Coordination, Loader: cfg.Loader, Allow: set.Allow, DataDir: cfg.DataDir, Build: cfg.Build,
		Coordinates: cfg.Coordinates, Converge: set.BootConvergence, Timeout: set.Timeout, TokenTTL: set.TokenTTL,
		RetryMin: set.BootRetryMin, RetryMax: set.BootRetryMax, Changed: changed, Fenced: s.meter.fenced, Logger: cfg.Logger, Now: cfg.Now,
	})
	if err != nil {
		return nil, err
	}
	fleet := coordinator.Fleet{Call: s.call, View: cfg.Coordination.View, ExpectedSize: set.ExpectedFleetSize, Timeout: set.Timeout}
	strategy := rolling.New(rolling.Config{
		DB: db, Blobs: cfg.Blobs, Fleet: fleet, Operator: func() rolling.Operator { return cfg.Operator() }, Provider: provider.Open(set.Provider),
		DataDir: cfg.DataDir, StepTimeout: set.StepTimeout, Changed: changed, Stored: cfg.Stored, Ended: s.meter.ended, Logger: cfg.Logger, Now: cfg.Now,
	})
	s.coordinator = coordinator.New(coordinator.Config{
		DB: db, Fleet: fleet, Scopes: cfg.Scopes, ABI: cfg.Loader.ABI(), Enabled: set.Enabled, StageTimeout: set.StageTimeout, TokenTTL: set.TokenTTL,
		Roll: strategy.Advance, Changed: changed, Stored: cfg.Stored, Took: s.meter.took, Ended: s.meter.ended, Logger: cfg.Logger,
	})
	s.api = api.New(api.Config{
		DB: db, Blobs: cfg.Blobs, Node: s.node, Fleet: fleet, Loader: cfg.Loader, Enabled: set.Enabled,
		CanRoll: strategy.Check, Waiting: strategy.Waiting, Changed: changed, Now: cfg.Now,
	})
	s.modules = admission.Modules{Node: s.node, Meter: s.meter}
	cfg.Bus.Subscribe(events.Deploys, s.coordinator.Wake)
	cfg.Bus.Subscribe(events.Deploys, s.node.Wake)
	s.serve()
	s.node.Boot(ctx)
	return s, nil
}

// Close unloads the policy modules. The actors returned by Role and Services must have stopped.
func (s *System) Close() { s.node.Close() }

// Role returns the specification of the DeploymentCoordinator.
func (s *System) Role() actors.RoleSpec { return s.coordinator.Spec() }

// Services returns the actors that run on every daemon.
func (s *System) Services() []actors.Service {
	return []actors.Service{{Name: ParticipantService, Run: s.node.Run}, {Name: ConvergenceService, Run: s.node.Converge}}
}

// Routes lists the deployment routes, the hook route and /status.
func (s *System) Routes() []access.Route {
	hooks := admission.Hooks{Modules: s.modules, Secret: s.secret, Submit: s.cfg.Submit, Logger: s.cfg.Logger}
	return append(s.api.Routes(), hooks.Route())
}

// Collectors returns the metrics.
func (s *System) Collectors() []prometheus.Collector { return s.meter.collectors(s.node) }

// Ready returns nil when no deployment is in flight and this daemon runs the live revision. Do not cache its answer.
func (s *System) Ready(ctx context.Context) error { return s.node.Ready(ctx) }

// AdmitRun passes a run through the live admission modules. It is a runner.Admit.
func (s *System) AdmitRun(ctx context.Context, spec runs.RunSpec, store func(admitted runs.RunSpec, revision string) error) error {
	return s.modules.AdmitRun(ctx, spec, store)
}

// AdmitPromotion passes a promotion through the live admission modules, and returns their revision.
func (s *System) AdmitPromotion(ctx context.Context, p guest.Promotion) (revision string, err error) {
	return s.modules.AdmitPromotion(ctx, p)
}

// Call runs a live policy module of any kind, for a program that embeds Forgeyard. During a deployment the call waits, like any request.
func (s *System) Call(ctx context.Context, module string, input []byte) ([]byte, error) {
	return s.modules.Call(ctx, module, input)
}

// secret reads a hook's secret at each use, so that it can be rotated without a restart.
func (s *System) secret(hook string) ([]byte, error) {
	ref, ok := s.cfg.Settings.HookKeys[hook]
	if !ok {
		return nil, nil
	}
	secret, err := ref.Read()
	if err != nil {
		return nil, fmt.Errorf("the secret of hook %s cannot be used: %w", hook, err)
	}
	if secret = bytes.TrimRight(userinput.Text(secret), "\r\n"); len(secret) == 0 {
		return nil, fmt.Errorf("the secret of hook %s is empty", hook)
	}
	return secret, nil
}
