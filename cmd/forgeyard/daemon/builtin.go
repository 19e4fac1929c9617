// This file creates Forgeyard's own modules in order, and contains all of the references between them.

package daemon

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/admin"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/exclusive"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/membership"
	clustermodel "github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/console"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/credentials"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/doctor"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/modules"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/nodeadmin"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/openapi"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recovery/commitwitness"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recovery/raftrecovery"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/deploy"
	"github.com/forgeyard/forgeyard/roles/deploy/guest"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/fleetbackup"
	"github.com/forgeyard/forgeyard/roles/migration"
	"github.com/forgeyard/forgeyard/roles/release"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/runner"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/scheduler"
	"github.com/forgeyard/forgeyard/roles/secret"
	"github.com/forgeyard/forgeyard/roles/service"
	"github.com/forgeyard/forgeyard/roles/source"
)

// moduleInputs are the parts from which the modules are built.
type moduleInputs struct {
	*process
	db        *database
	consensus *consensus
	site      site
	blobs     artifact.Store // nil if no artifact store is configured
	auth      authentication
	later     *laterParts
}

// builtins holds all daemon modules, and the objects from the built-in modules that the rest of the daemon's startup needs.
type builtins struct {
	all            []Module // an embedder's modules come last
	serviceTokens  credentials.Tokens
	examiner       *doctor.Examiner
	console        *console.Console
	operations     *nodeadmin.Node
	deploys        *deploy.System
	configWarnings []string // shown by `forgeyard cluster doctor`
	lastBackup     func() time.Time
}

// moduleBuilder creates the built-in daemon modules. Some of their names contain a hyphen. Those
// cannot collide with the modules of an embedding program, whose names may not contain one.
type moduleBuilder struct {
	moduleInputs
	set      moduleSet
	warnings []string
}

// makeModules creates Forgeyard's modules and then the embedder's. No actor has started yet.
func makeModules(ctx context.Context, in moduleInputs) (builtins, error) {
	c := in.consensus
	host := Host{
		Self: in.self, Store: in.db.store, Coordination: c.backend, Blobs: in.blobs, Bus: events.NewBus(), DataDir: in.cfg.DataDir,
		Logger: in.log, Now: in.out.Now, Endpoint: c.nodes, Scopes: exclusive.New(c.backend, in.out.Now), Audit: c.audit,
	}
	set := moduleSet{life: in.life, backend: c.backend}
	b := &moduleBuilder{moduleInputs: in, set: set, warnings: slices.Clone(in.out.ConfigWarnings)}
	if !in.cfg.Postgres.Owner.IsZero() {
		b.set.migrator = in.db.store
	}
	if err := b.addHousekeeping(host); err != nil {
		return builtins{}, err
	}
	tokens := b.addServiceTokens(host)
	examiner := b.addDoctor(host)
	pages := b.addConsole(host, tokens)
	m, secrets := secret.Module(host, b.cfg.Secrets.Keys)
	b.set.add(m)
	b.addRecovery(host, secrets)
	backup := b.addBackup(host)
	node := b.addOperations(host)
	deploys, err := b.addRoles(ctx, host, secrets, node.Operator, examiner, backup)
	if err != nil {
		return builtins{}, err
	}
	if err := b.set.addEmbedded(host, in.out.Modules); err != nil {
		return builtins{}, err
	}
	return builtins{
		all: b.set.modules, serviceTokens: tokens, examiner: examiner, console: pages, operations: node, deploys: deploys, configWarnings: b.warnings,
		lastBackup: backup.LastBackup,
	}, nil
}

// addHousekeeping adds the delivery of events and the artifact store's garbage collection.
func (b *moduleBuilder) addHousekeeping(host Host) error {
	b.set.add(modules.EventHub(host))
	b.set.add(modules.Projector(host))
	if !b.out.Polling {
		b.set.add(modules.Notifier(host))
	}
	collector, err := modules.Collector(host, modules.CollectorConfig{Grace: b.cfg.CAS.Grace, Every: b.cfg.CAS.Every, SpareKept: len(b.out.Modules) > 0})
	if err != nil {
		return err
	}
	b.set.add(collector)
	return nil
}

func (b *moduleBuilder) addServiceTokens(host Host) credentials.Tokens {
	var control membership.Control
	if b.distributed() {
		control = host.Endpoint
	}
	tokens := credentials.Tokens{
		Backend: host.Coordination, Committer: credentials.NewCommitter(host.Coordination, control), Now: host.Now, Custom: b.later.permissions,
	}
	b.set.add(tokens.Module())
	return tokens
}

func (b *moduleBuilder) addOperations(host Host) *nodeadmin.Node {
	c := b.consensus
	raft, _ := c.engine.(admin.Raft)
	m, node := nodeadmin.Module(host, nodeadmin.Config{
		Identity: b.out.Identity, Raft: raft, Admission: c.admission, Removal: &c.endpoints.removal, AwaitRequests: b.later.awaitRequests,
	})
	b.set.addToCluster(m)
	return node
}

// addRoles adds the runner, the scheduler and the coordinators. Their packages do not import each other, so they are
// connected here.
func (b *moduleBuilder) addRoles(
	ctx context.Context, host Host, secrets *secret.Secrets, operator *admin.Operator, examiner *doctor.Examiner,
	backup fleetbackup.Parts,
) (*deploy.System, error) {
	runnable := func(r fsm.Role) bool { return slices.Contains(b.cfg.Roles, r) }

	// Package deploy must approve runs and promotions, but it also submits runs itself. These closures
	// break that initialization cycle: they use the variable deploys, which is assigned later.
	var deploys *deploy.System
	admitRun := func(ctx context.Context, spec runs.RunSpec, store func(runs.RunSpec, string) error) error {
		return deploys.AdmitRun(ctx, spec, store)
	}
	admitPromotion := func(ctx context.Context, i model.Intent) (revision string, err error) {
		return deploys.AdmitPromotion(ctx, guest.Promotion{
			Project: i.Project, Version: i.Version, Channel: i.Channel, Previous: i.Previous, Action: string(i.Action), Global: i.Global, Run: i.Run,
		})
	}

	patience, _, _ := b.cfg.Cluster.Timers.Scaled()
	m, runs, err := runner.Module(host, runner.ModuleConfig{Admit: admitRun, LeaseTTL: b.out.Scheduler.LeaseTTL, Patience: patience, Secrets: secrets.OfLease})
	if err != nil {
		return nil, err
	}
	b.set.add(m)
	b.set.add(scheduler.Module(host, scheduler.ModuleConfig{Tuning: b.out.Scheduler, Retention: b.cfg.Retention, Authority: b.later}))

	m, releases, err := release.Module(host, release.ModuleConfig{
		Configured: b.cfg.Release.Publishers, Own: b.out.Release, Runnable: runnable(fsm.ReleaseCoordinator), Admit: admitPromotion, Warn: b.warnOfConfig,
		Receivers: b.cfg.Notify.Receivers, PublicURL: consoleURL(b.cfg), ToReceivers: b.out.Receivers, Retention: b.cfg.Retention.Releases,
		Doctor: examiner, Heartbeat: b.cfg.Notify.Heartbeat,
	})
	if err != nil {
		return nil, err
	}
	b.set.add(m)

	m, rollouts, err := service.New(host, service.ModuleConfig{
		Options: b.out.Service, Vault: secrets.Vault, ACME: b.cfg.ACME, Retention: b.cfg.Retention.Runs, Runnable: runnable(fsm.DeploymentCoordinator),
		Console: b.consoleTarget(b.auth.access), CheckShipment: release.ShipmentCheck(host), FleetLog: backup.Log,
	})
	if err != nil {
		return nil, err
	}
	examiner.Services = rollouts.Placement
	aboutServices := m.Findings
	m.Findings = func(ctx context.Context) []health.Finding {
		return slices.Concat(aboutServices(ctx), b.consensus.endpoints.revokedHosts.findings(ctx, rollouts.Placement), b.consensus.lostFiles())
	}
	b.set.add(m)

	m, deploys, err = deploy.Module(ctx, host, deploy.Config{
		Options: b.out.Deploy, Settings: b.cfg.Deploy, Coordinates: runnable(fsm.DeploymentCoordinator), Build: b.out.Version.Version,
		Submit: runs.Submit, Operator: func() *admin.Operator { return operator }, Serving: b.later.servingButForDrain,
	})
	if err != nil {
		return nil, err
	}
	rollouts.AddTo(m.Role)
	m.Role.Loops = append(m.Role.Loops, backup.Loops...)
	b.set.add(m)

	m, err = source.Module(host, source.Config{
		Options: b.out.Source, Forges: b.cfg.Source.Forges, PublicURL: publicURL(b.cfg), Retention: b.cfg.Retention.Runs,
		Runnable: runnable(fsm.SourceCoordinator), PollOnly: b.out.Polling, Runs: runs, Releases: releases,
		Previews: rollouts.Previews(),
		WhyWaiting: func(ctx context.Context, run string) (string, bool, error) {
			why, err := scheduler.Why(ctx, host.Store, b.later.Scheduler(), run)
			reason, noAgent := why.Summary()
			return reason, noAgent, err
		},
	})
	if err != nil {
		return nil, err
	}
	b.set.add(m)

	m, err = migration.Module(host, migration.ModuleConfig{Steps: b.out.MigrationSteps, Owner: b.cfg.Postgres.Owner})
	if err != nil {
		return nil, err
	}
	b.set.add(m)
	return deploys, nil
}

// addDoctor adds the module behind `forgeyard cluster doctor`, and the routes of the audit log.
func (b *moduleBuilder) addDoctor(host Host) *doctor.Examiner {
	cfg := doctor.Config{
		Identity: b.out.Identity, AuthorityFile: b.cfg.Cluster.TLS.CA.Name, Site: b.site.keeper, Publishers: b.site.publishers,
		Settings: doctor.SettingsOf(b.cfg), StoreURL: b.cfg.CAS.URL, Running: b.life.ctx, Go: b.life.aside,
	}
	if b.distributed() {
		cfg.SnapshotEvery = uint64(b.cfg.Cluster.Snapshots.Entries)
	}
	m, examiner := doctor.Module(host, cfg)
	b.set.add(m)
	b.set.add(Module{Name: "audit-log", Routes: b.consensus.audit.Routes()})
	return examiner
}

// addConsole adds the web console and the OpenAPI document.
func (b *moduleBuilder) addConsole(host Host, tokens credentials.Tokens) *console.Console {
	m, pages := console.Module(host, console.Config{
		API: http.HandlerFunc(b.later.serveInternal), Identity: b.out.Identity, Go: b.life.aside,
		Committer: tokens.Committer, OIDC: b.cfg.API.OIDC, PublicURL: b.cfg.API.PublicURL, TrustsKey: b.auth.trustsKey,
	})
	b.set.add(m)
	b.set.add(Module{Name: "api-description", Routes: []access.Route{openapi.Route(b.later.mountedRoutes, b.out.Version.Version)}})
	return pages
}

// addRecovery adds the modules that protect and recover the database, the artifact store and Raft's state.
func (b *moduleBuilder) addRecovery(host Host, secrets *secret.Secrets) {
	recovery := b.site.recovery
	recovery.LackedKeys = secrets.Lacks
	b.set.addToCluster(commitwitness.Module(host, commitwitness.Config{
		Witness: b.db.witness, Recovery: recovery, ContinueOnLoss: b.cfg.Postgres.OnLoss == config.Continue,
	}))
	b.set.add(Module{Name: "store-site", Routes: b.site.keeper.Routes()})
	b.set.add(raftrecovery.Module(host, raftrecovery.Config{Files: raftrecovery.FilesOf(b.cfg, b.self), Node: b.consensus.raft}))
}

// addBackup adds the fleet's own backup.
func (b *moduleBuilder) addBackup(host Host) fleetbackup.Parts {
	settings := doctor.SettingsOf(b.cfg)
	cfg := fleetbackup.Config{
		Owner: b.cfg.Postgres.Owner, Keys: b.cfg.Secrets.Keys, StoreDir: settings.StoreDir, Installed: settings.Installed, Build: b.out.Version.Version,
	}
	if node := b.consensus.raft; node != nil {
		cfg.Export = func(ctx context.Context) (clustermodel.SnapshotExport, error) {
			return raftrecovery.Export(ctx, node, host.Now)
		}
	}
	m, parts := fleetbackup.Module(host, cfg)
	b.set.add(m)
	return parts
}

// warnOfConfig logs a warning about the configuration, and keeps it for `forgeyard cluster doctor` to show.
func (b *moduleBuilder) warnOfConfig(warning string) {
	b.log.Warn(warning)
	b.warnings = append(b.warnings, warning)
}
