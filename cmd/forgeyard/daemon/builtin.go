// Forgeyard's own modules: the order in which they are made, and all that one gets of another.

package daemon

import (
	"context"
	"net/http"
	"slices"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/admin"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/console"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/doctor"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/modules"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/openapi"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operations"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recovery/commitwitness"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recovery/raftrecovery"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/deploy"
	"github.com/forgeyard/forgeyard/roles/deploy/guest"
	"github.com/forgeyard/forgeyard/roles/migration"
	"github.com/forgeyard/forgeyard/roles/release"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/scheduler"
	"github.com/forgeyard/forgeyard/roles/secret"
	"github.com/forgeyard/forgeyard/roles/service"
	"github.com/forgeyard/forgeyard/roles/source"
)

// addBuiltinModules adds them in order. A name with a hyphen cannot be one that an embedder uses.
func (d *Daemon) addBuiltinModules(ctx context.Context) error {
	host := d.host()
	d.add(modules.EventHub(host))
	d.add(modules.Projector(host))
	if !d.out.Polling {
		d.add(modules.Notifier(host))
	}
	collector, err := modules.Collector(host, modules.CollectorConfig{Grace: d.cfg.CAS.Grace, Every: d.cfg.CAS.Every, SpareKept: len(d.out.Modules) > 0})
	if err != nil {
		return err
	}
	d.add(collector)
	d.addServiceTokens(host)
	d.addInspection(host)
	m, secrets := secret.Module(host, d.cfg.Secrets.Keys)
	d.add(m)
	d.addRecovery(host, secrets)
	if err := d.addRoles(ctx, host, secrets); err != nil {
		return err
	}
	raft, _ := d.engine.(admin.Raft)
	m, node := operations.Module(host, operations.Config{
		Identity: d.out.Identity, Raft: raft, Admission: d.admission, Removal: &d.removal, AwaitRequests: d.awaitRequests,
	})
	d.operations = node
	d.add(m)
	return nil
}

// addRoles adds the job plane and the coordinators. They do not import each other: this is where they meet.
func (d *Daemon) addRoles(ctx context.Context, host Host, secrets *secret.Secrets) error {
	runnable := func(r fsm.Role) bool { return slices.Contains(d.cfg.Roles, r) }

	// Admission: runs and promotions pass the live policy modules. Deploy is made later, because its hooks submit runs.
	admitRun := func(ctx context.Context, spec runner.RunSpec, store func(runner.RunSpec, string) error) error {
		return d.deploys.AdmitRun(ctx, spec, store)
	}
	admitPromotion := func(ctx context.Context, i model.Intent) (revision string, err error) {
		return d.deploys.AdmitPromotion(ctx, guest.Promotion{
			Project: i.Project, Version: i.Version, Channel: i.Channel, Previous: i.Previous, Action: string(i.Action), Global: i.Global, Run: i.Run,
		})
	}

	patience, _, _ := d.cfg.Cluster.Timers.Scaled()
	m, runs, err := runner.Module(host, runner.ModuleConfig{Admit: admitRun, LeaseTTL: d.out.Scheduler.LeaseTTL, Patience: patience, Secrets: secrets.OfLease})
	if err != nil {
		return err
	}
	d.add(m)
	d.add(scheduler.Module(host, scheduler.ModuleConfig{Tuning: d.out.Scheduler, Retention: d.cfg.Retention, Authority: d}))

	m, releases, err := release.Module(host, release.ModuleConfig{
		Configured: d.cfg.Release.Publishers, Own: d.out.Release, Runnable: runnable(fsm.ReleaseCoordinator), Admit: admitPromotion, Warn: d.warnOfConfig,
		Receivers: d.cfg.Notify.Receivers, PublicURL: d.cfg.API.PublicURL, ToReceivers: d.out.Receivers, Retention: d.cfg.Retention.Releases,
	})
	if err != nil {
		return err
	}
	d.add(m)

	m, rollouts, err := service.New(host, service.ModuleConfig{
		Options: d.out.Service, Vault: secrets.Vault, ACME: d.cfg.ACME, Retention: d.cfg.Retention.Runs, Runnable: runnable(fsm.DeploymentCoordinator),
	})
	if err != nil {
		return err
	}
	aboutServices := m.Findings
	m.Findings = func(ctx context.Context) []health.Finding {
		return append(aboutServices(ctx), d.revokedHosts.findings()...)
	}
	d.add(m)

	m, d.deploys, err = deploy.Module(ctx, host, deploy.Config{
		Options: d.out.Deploy, Settings: d.cfg.Deploy, Coordinates: runnable(fsm.DeploymentCoordinator), Build: d.out.Version.Version,
		Submit: runs.Submit, Operator: d.Operator, Serving: d.servingButForDrain,
	})
	if err != nil {
		return err
	}
	rollouts.AddTo(m.Role)
	d.add(m)

	m, err = source.Module(host, source.Config{
		Options: d.out.Source, Forges: d.cfg.Source.Forges, PublicURL: d.cfg.API.PublicURL, Retention: d.cfg.Retention.Runs,
		Runnable: runnable(fsm.SourceCoordinator), PollOnly: d.out.Polling, Runs: runs, Releases: releases,
		WhyWaiting: func(ctx context.Context, run string) (string, bool, error) {
			why, err := scheduler.Why(ctx, d.store, d.Scheduler(), run)
			reason, noAgent := why.Summary()
			return reason, noAgent, err
		},
	})
	if err != nil {
		return err
	}
	d.add(m)

	m, err = migration.Module(host, migration.ModuleConfig{Steps: d.out.MigrationSteps, Owner: d.cfg.Postgres.Owner})
	if err != nil {
		return err
	}
	d.add(m)
	return nil
}

// addInspection adds what shows the fleet to people: doctor, the audit log, the console and the API's description.
func (d *Daemon) addInspection(host Host) {
	cfg := doctor.Config{
		Identity: d.out.Identity, AuthorityFile: d.cfg.Cluster.TLS.CA.Name, Site: d.site, Publishers: d.publishers(), Running: d.ctx, Go: d.aside,
	}
	if d.distributed() {
		cfg.SnapshotEvery = uint64(d.cfg.Cluster.Snapshots.Entries)
	}
	m, examiner := doctor.Module(host, cfg)
	d.examiner = examiner
	d.add(m)
	d.add(Module{Name: "audit-log", Routes: d.audit.Routes()})

	api := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { d.api.ServeInternal(w, r) }) // the server is made later
	m, d.console = console.Module(host, console.Config{
		API: api, Identity: d.out.Identity, Go: d.aside,
		Committer: d.serviceTokens.Committer, OIDC: d.cfg.API.OIDC, PublicURL: d.cfg.API.PublicURL, TrustsKey: d.trustsKey,
	})
	d.add(m)
	mounted := func() []access.Route { shared, _ := d.api.Routes(); return shared }
	d.add(Module{Name: "api-description", Routes: []access.Route{openapi.Route(mounted, d.out.Version.Version)}})
}

// addRecovery adds what guards and recovers the database, the artifact store and Raft's state.
func (d *Daemon) addRecovery(host Host, secrets *secret.Secrets) {
	recovery := d.recovery("")
	recovery.LackedKeys = secrets.Lacks
	d.add(commitwitness.Module(host, commitwitness.Config{
		Witness: d.witness, Recovery: recovery, ContinueOnLoss: d.cfg.Postgres.OnLoss == config.Continue,
	}))
	d.add(Module{Name: "store-site", Routes: d.site.Routes()})
	d.add(raftrecovery.Module(host, raftrecovery.Config{Files: raftrecovery.FilesOf(d.cfg, d.self), Node: d.raft}))
}

// warnOfConfig logs a warning, and keeps it for doctor.
func (d *Daemon) warnOfConfig(warning string) {
	d.log.Warn(warning)
	d.out.ConfigWarnings = append(slices.Clip(d.out.ConfigWarnings), warning)
}
