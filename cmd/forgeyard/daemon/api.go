// This file starts the HTTP API with the routes, readiness checks and metrics of every part.

package daemon

import (
	"context"
	"errors"
	"log/slog"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/access/token"
	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cluster/obs"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/doctor"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server"
	"github.com/forgeyard/forgeyard/fsm"
)

// apiInputs holds the daemon's components whose routes, checks and metrics the API serves.
type apiInputs struct {
	*process
	db        *database
	consensus *consensus
	auth      authentication
	modules   builtins
	roles     *roleRuntime
}

func serveAPI(in apiInputs, later *laterParts) (*apiServer, error) {
	callers := in.auth.access
	callers.ServiceTokens = in.modules.serviceTokens.Verify
	if in.cfg.API.OIDC.Issuer != "" {
		callers.Logins = in.modules.console.VerifyLogin
	}
	conditions := append([]server.Check{{Name: "view", Ask: in.consensus.hasView}, {Name: "postgresql", Ask: in.db.ready}},
		fromModules(in.modules.all, func(m Module) []server.Check { return slices.Concat(m.Checks, m.UncachedChecks) })...)
	checks := server.NewChecks(in.out.Now, conditions...)
	checks.Uncache("view")
	for _, c := range fromModules(in.modules.all, func(m Module) []server.Check { return m.UncachedChecks }) {
		checks.Uncache(c.Name)
	}
	shared, private := in.routes()
	permissions := customPermissions(in.modules.all)
	api, err := server.New(server.Config{
		Listen: in.out.API, Admin: in.out.Admin, Access: callers, Routes: shared, Private: private,
		Ready: checks, Version: in.out.Version, Collectors: in.collectors(), MaxBody: int64(in.cfg.Cluster.Limits.Body), Logger: in.log, Now: in.out.Now,
		Maintenance: func() fsm.Maintenance { return in.consensus.backend.View().Maintenance }, Audit: in.consensus.audit, Custom: permissions,
		Sickness: in.roles.service.Sickness, Confirmation: in.db.store.Confirmation, Idle: in.consensus.checkFloor,
	})
	if err != nil {
		return nil, err
	}
	running := &apiServer{Server: api, checks: checks, permissions: permissions}
	later.api.Store(running)
	in.bindExaminer(checks)
	api.Start()
	in.life.onStop("the API", func(ctx context.Context) error { return closeAPI(ctx, api, in.log) })
	in.life.vital("API", func(ctx context.Context) error {
		select {
		case err := <-api.Failed():
			return err
		case <-ctx.Done():
			return nil
		}
	})
	return running, nil
}

// routes returns every route that this daemon mounts, apart from the server's own probes. The shared routes are served
// on both listeners, and the private ones only on the administration socket. A test compares this list with the
// authorisation table.
func (in *apiInputs) routes() (shared, private []access.Route) {
	shared = fromModules(in.modules.all, func(m Module) []access.Route { return m.Routes })
	shared = append(shared, actors.Routes(in.roles.system)...)
	if in.distributed() {
		shared = append(shared, membership.Routes(in.consensus.members)...)
	}
	tokens := token.Granter{
		Cluster: in.self.Cluster, Node: in.self.Node, Epoch: func() fsm.Epoch { return in.consensus.backend.View().Epoch },
		Keys: in.auth.keys, Custom: customPermissions(in.modules.all), Audit: in.consensus.audit, Now: in.out.Now,
	}
	private = fromModules(in.modules.all, func(m Module) []access.Route { return m.PrivateRoutes })
	return shared, slices.Concat(private, tokens.Routes(), crashRoutes(in.out.Actors, in.roles.system), []access.Route{profileRoute()})
}

// closeAPI stops the API. Requests that do not finish in time are aborted and logged. That still counts as a clean
// shutdown, so it does not affect the exit status.
func closeAPI(ctx context.Context, api *server.Server, log *slog.Logger) error {
	err := api.Close(ctx)
	if errors.Is(err, server.ErrRequestsCut) {
		log.Warn("requests were still running when the daemon stopped, and were cut off", "waited", server.StopTimeout, "err", err)
		return nil
	}
	return err
}

// bindExaminer connects the examiner, which runs the checks of `forgeyard cluster doctor`, to the components that were built after it.
func (in *apiInputs) bindExaminer(checks *server.Checks) {
	parts := doctor.Parts{
		Observer: in.roles.status.observer, Actors: in.roles.system, ConfigWarnings: in.modules.configWarnings, LastBackup: in.modules.lastBackup,
	}
	for _, m := range in.modules.all {
		if m.Findings != nil {
			parts.Findings = append(parts.Findings, m.Findings)
		}
	}
	parts.Unready = func(ctx context.Context) (failed []diagnosis.Unready) {
		for _, r := range checks.Run(ctx) {
			if r.Err != nil {
				failed = append(failed, diagnosis.Unready{Check: r.Name, Reason: r.Err.Error()})
			}
		}
		return failed
	}
	in.modules.examiner.Bind(parts)
}

// collectors returns all metrics except those of the process and of the API, which the server adds.
func (in *apiInputs) collectors() []prometheus.Collector {
	all := []prometheus.Collector{
		in.meters.fences, in.meters.guards, in.meters.proposals,
		obs.NewRaft(in.consensus.engine, in.out.Now), obs.NewRoles(in.consensus.backend, in.roles.service.Status),
		obs.NewHealth(in.roles.status.observer), obs.NewFindings(in.roles.reconciler.Last), in.roles.system.Collector(),
	}
	all = append(all, in.alertMetrics()...)
	all = append(all, fromModules(in.modules.all, func(m Module) []prometheus.Collector { return m.Collectors })...)
	return all
}

// alertMetrics returns the metrics that exist only for the alert rules.
func (in *apiInputs) alertMetrics() []prometheus.Collector {
	all := []prometheus.Collector{prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "forgeyard_pg_refused", Help: "1 while this daemon refuses a database that lacks acknowledged commits or is another system.",
	}, func() float64 {
		if in.db.store.Refusal() != nil {
			return 1
		}
		return 0
	})}
	if id := in.out.Identity; id != nil {
		all = append(all, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "forgeyard_cert_expiry_timestamp_seconds", Help: "When this node's certificate expires, in Unix time.",
		}, func() float64 { return float64(id.Leaf().NotAfter.Unix()) }))
	}
	if raft := in.consensus.raft; raft != nil {
		all = append(all, prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "forgeyard_raft_snapshot_failures_total", Help: "Snapshots that this node could not write.",
		}, func() float64 { return float64(raft.SnapshotFailures()) }))
	}
	return all
}
