// Package api serves the routes of environments, rollouts and hosts. Any daemon answers them: they write settings and
// requests, and the coordinator acts on those.
//
// This file lists the routes.
package api

import (
	"context"
	"io"
	"log/slog"
	"net/http"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/internal/vault"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/judge"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// API serves the routes.
type API struct {
	Store    *store.Store
	View     func() cluster.View
	Bus      *events.Bus
	Reports  *cluster.Hints // notified when a host has reported, on any daemon
	Releases record.Releases
	Node     string       // this daemon's id
	FleetLog pglog.Shared // may be nil
	Logger   *slog.Logger
	Runnable bool         // true if this daemon is configured to run the DeploymentCoordinator role
	ACME     bool         // true if an ACME account is configured for this daemon
	Vault    *vault.Vault // nil: no certificate can be stored
	Console  string       // the console's public name in this daemon's configuration, or ""
	ReadLog  func(ctx context.Context, host model.Host, environment string, query *model.LogQuery, lines int, after string) model.HostLog
	Stream   func(ctx context.Context, host model.Host, environment string, r wire.StreamRequest) (wire.StreamAnswer, error)
	// AwaitLog reports whether a log may have lines behind a cursor, after waiting a few seconds for them.
	AwaitLog func(ctx context.Context, host model.Host, environment string, requests bool, after string) bool
	// CheckShipment returns an error if a shipment must not deploy the version. It may be nil.
	CheckShipment func(ctx context.Context, s model.Shipment, version string) error
	// Transfer connects to the host's keeper, and passes the connection to the callback.
	Transfer func(ctx context.Context, host model.Host, t wire.Transfer, use func(keeper io.ReadWriter) error) error
	// CheckSecrets returns a line for each secret that the host cannot give to the environment.
	CheckSecrets func(ctx context.Context, host model.Host, environment string, names []string) model.HostLog
	LookUpImage  func(ctx context.Context, host model.Host, environment string, r wire.ImageLookup) model.HostLog
}

// Routes returns the routes of environments, rollouts and hosts.
func (a API) Routes() []access.Route {
	const environment, rollout, host = "/v1/environments/{project}/{name}", "/v1/rollouts/{id}", "/v1/hosts/{name}"
	environmentDoc, rolloutDoc, hostDoc := access.JSONOf[model.Environment](), access.JSONOf[model.Rollout](), access.JSONOf[model.Host]()
	get := func(pattern string, h http.Handler, doc access.Doc) access.Route {
		return access.Route{Method: http.MethodGet, Pattern: pattern, Permission: access.EnvRead, Handler: h, Doc: &doc}
	}
	manage := func(pattern, audit string, h http.Handler, doc access.Doc) access.Route {
		return access.Route{
			Method: http.MethodPost, Pattern: pattern, Permission: access.EnvManage, Activity: access.Write, Audit: audit, Handler: h, Doc: &doc,
		}
	}
	request := func(action model.Action, summary string, build builder) access.Route {
		return access.Route{
			Method: http.MethodPost, Pattern: environment + "/" + string(action), Permission: access.EnvDeploy,
			Activity: access.Deployment, Audit: "env." + string(action),
			Handler: a.request(action, build), Doc: &access.Doc{
				Summary: summary, Request: access.JSONOf[model.RolloutRequest](), Response: rolloutDoc,
				Parameters: []access.Parameter{access.Header(access.IdempotencyHeader, "A repeated request with this key returns the first rollout.")},
			},
		}
	}
	routes := []access.Route{
		get("/v1/environments", access.JSON(a.listEnvironments), access.Doc{Summary: "List environments", Response: access.JSONOf[model.EnvironmentList]()}),
		get(environment, access.JSON(a.showEnvironment), access.Doc{Summary: "An environment, with what each host reports", Response: environmentDoc}),
		manage("/v1/environments", "env.set", access.JSON(a.set), access.Doc{
			Summary: "Store an environment's settings; an omitted protection stays, and the value none removes it",
			Request: access.JSONOf[model.Settings](), Response: environmentDoc,
			Parameters: []access.Parameter{
				access.Query[bool]("replace_access", "Replace the access rule that hosts kept after a database restore, even if the stored rule is unchanged."),
			},
		}),
		manage(environment+"/settings", "env.set", access.JSON(a.changeSettings), access.Doc{
			Summary: "Store an environment's settings, and keep its protections", Request: access.JSONOf[model.SettingsChange](), Response: environmentDoc,
		}),
		manage(environment+"/delete", "env.delete", access.JSON(a.delete), access.Doc{Summary: "Delete a stopped environment", Response: environmentDoc}),
		get(environment+"/plan", access.JSON(a.plan), access.Doc{Summary: "What a deployment would do now",
			Response: access.JSONOf[model.Plan](), Parameters: []access.Parameter{
				access.Query[string]("version", "The release; by default the live one."),
				access.Query[int]("absent", "The number of absent hosts that may be left out."),
				access.Query[bool]("rollback", "Plan a rollback instead."),
				access.Query[bool]("promotion", "Only say, as a problem, why the environment would refuse the version "+
					"if the channel that it follows published it, or with rollback, were rolled back to it."),
			}}),
		get(environment+"/logs", access.JSON(a.logs), logsDoc()),
		a.logStreamRoute(environment),
		get(environment+"/rollouts", access.JSON(a.history),
			access.Doc{Summary: "List rollouts, newest first", Response: access.JSONOf[model.RolloutList](), Parameters: []access.Parameter{
				access.Query[int]("limit", "The size of a page, up to 500."), access.Query[string]("after", "The field next of the previous page."),
			}}),
		request(model.Deploy, "Deploy a release", a.deploy),
		request(model.Rollback, "Go back to an earlier revision", a.rollback),
		request(model.Restart, "Replace the live processes by new ones", a.restart),
		request(model.Stop, "Stop the service on all its hosts", a.stop),
		get(rollout, access.JSON(a.showRollout), access.Doc{Summary: "A rollout with its hosts and its receipt", Response: rolloutDoc,
			Parameters: []access.Parameter{
				access.Query[int]("wait_ms", "How many milliseconds, up to 2000, to wait for the rollout to end and its hosts to switch."),
			}}),
		{ // an abort is allowed during maintenance, because it only stops work
			Method: http.MethodPost, Pattern: rollout + "/abort", Permission: access.EnvDeploy, Audit: "env.abort", Handler: access.JSON(a.abort),
			Doc: &access.Doc{Summary: "Abort a rollout, so that all its hosts switch back", Response: rolloutDoc},
		},
		get("/v1/hosts", access.JSON(a.listHosts), access.Doc{Summary: "List the hosts of services", Response: access.JSONOf[model.HostList]()}),
		manage(host+"/labels", "host.label", access.JSON(a.label),
			access.Doc{Summary: "Change a host's labels", Request: access.JSONOf[model.LabelRequest](), Response: hostDoc}),
		manage(host+"/remove", "host.remove", access.JSON(a.remove), access.Doc{Summary: "Forget a host that is gone", Response: hostDoc}),
	}
	routes = append(routes, a.commandRoutes(environment)...)
	routes = append(routes, a.dataRoutes(environment)...)
	routes = append(routes, a.undoRoutes(environment)...)
	routes = append(routes, a.maintenanceRoutes(environment)...)
	routes = append(routes, a.variableRoutes(environment)...)
	routes = append(routes, a.refillRoutes(environment)...)
	for i, r := range routes {
		routes[i].Scope, routes[i].Previews = a.scopeOf(r.Method, r.Pattern), a.previewScopeOf(r.Method, r.Pattern)
	}
	routes = append(routes, a.previewRoutes()...)
	routes = append(routes, a.domainRoutes()...)
	routes = append(routes, a.imageLookupRoute(environment))
	return routes
}

func meta(kind string) model.Meta { return model.Meta{APIVersion: "forgeyard.dev/v1", Kind: kind} }

func caller(r *http.Request) string { return store.Text(access.CallerOf(r.Context()).String(), 256) }

// available refuses a request if no coordinator could ever act on it, because the role or the artifact store is
// missing.
func (a API) available() error {
	switch {
	case !a.Runnable && a.View().Role(fsm.DeploymentCoordinator).Vacant():
		return model.ErrNotAvailable.Because("no daemon runs the DeploymentCoordinator role").Hinted("add it to the setting `roles`, or leave that setting out")
	case a.Releases.Files == nil:
		return record.ErrNoStore
	}
	return nil
}

// read reads one environment, or all that can be decoded if name is "".
func (a API) read(ctx context.Context, name string) (record.Snapshot, error) {
	var usage []usageRow
	s, err := record.Read(func(fill func(*pgx.Batch)) error {
		return a.Store.Batch(ctx, func(b *pgx.Batch) {
			fill(b)
			query.Structs(b, &usage, usageSQL)
		})
	}, name)
	addUsage(s.Hosts, usage)
	if a.Store.HadOutage(record.ReconnectTime) {
		s.MarkUnknown()
	}
	s.Generation = uint64(a.View().Generation)
	if cause := s.Unreadable[name]; err == nil && cause != nil {
		err = model.ErrState.Because("%s: %v", name, cause).Hinted("store its settings again with forgeyard env set, or correct the row in PostgreSQL")
	}
	return s, err
}

// requireReadable returns an error if any environment, other than the one named by `except`, could not
// be decoded. Checks that must see every environment call it first.
func requireReadable(ctx context.Context, s record.Snapshot, except string) error {
	for name := range s.Unreadable {
		if name != except {
			return model.ErrState.Because("the request cannot be checked against the other environments, because %s cannot be read from the database",
				nameFor(ctx, name)).
				Hinted("see: forgeyard cluster doctor")
		}
	}
	return nil
}

// place is one environment together with the state of the fleet's hosts.
type place struct {
	*record.Environment
	record.Snapshot
}

// judged converts p to a judge.Place, whose methods diagnose the environment's problems.
func (p place) judged() judge.Place { return judge.Place(p) }

func (a API) find(ctx context.Context, name string) (place, error) {
	if err := model.CheckName(name); err != nil {
		return place{}, err
	}
	s, err := a.read(ctx, name)
	if err != nil {
		return place{}, err
	}
	if len(s.Environments) == 0 || s.Environments[0].Deleted {
		return place{}, model.ErrNoEnvironment.Because("no environment %s", name)
	}
	return place{s.Environments[0], s}, nil
}

func nameOf(r *http.Request) string { return r.PathValue("project") + "/" + r.PathValue("name") }
