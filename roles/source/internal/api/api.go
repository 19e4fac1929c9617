// Package api serves the routes of repositories and builds. Any daemon can serve them, because they only store requests and webhook hints, on which the
// coordinator acts.
package api

import (
	"context"
	"log/slog"
	"net/http"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/events"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/source/internal/forge"
	"github.com/forgeyard/forgeyard/roles/source/internal/git"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// forgeTimeout is the timeout of a request to a forge, so that the answer comes within a client's usual 10 seconds.
const forgeTimeout = 4 * time.Second

// Config holds the dependencies of the routes.
type Config struct {
	Store         *store.Store
	View          func() cluster.View
	Bus           *events.Bus
	Forges        map[string]*forge.Forge
	Git           *git.Git
	PublicURL     string
	HasBlobs      bool
	Runnable      bool // whether this daemon is configured to run the role
	EnsureChannel func(ctx context.Context, project, channel string) error
	// WhyWaiting returns why a run's jobs wait, or "" if none does. The result noAgent is true if no agent can take one of them
	// now.
	WhyWaiting func(ctx context.Context, run string) (reason string, noAgent bool, err error)
	Logger     *slog.Logger
}

// API serves the HTTP routes for repositories and builds.
type API struct{ Config }

// Routes returns the routes of repositories and builds.
func (a API) Routes() []access.Route {
	const repository, build = "/v1/repositories/{name...}", "/v1/builds/{id}"
	var (
		repositoryDoc, buildDoc = access.JSONOf[model.Repository](), access.JSONOf[model.Build]()
		key                     = []access.Parameter{access.Header(access.IdempotencyHeader, "A repeated request with this key returns the first build.")}
		inRepository            = access.Query[string]("repository", "The repository's name.")
		ofRef                   = access.Query[string]("ref", "A branch, a tag, pull/N or a full ref.")
	)
	get := func(pattern string, h http.Handler, doc access.Doc) access.Route {
		return access.Route{Method: http.MethodGet, Pattern: pattern, Permission: access.BuildRead, Handler: h, Doc: &doc}
	}
	post := func(pattern string, p access.Permission, audit string, h http.Handler, doc access.Doc) access.Route {
		return access.Route{Method: http.MethodPost, Pattern: pattern, Permission: p, Activity: access.Write, Audit: audit, Handler: h, Doc: &doc}
	}
	cancel := post(build+"/cancel", access.BuildCancel, "build.cancel", access.JSON(a.cancel),
		access.Doc{
			Summary: "Cancel a build, or decline a fork's", Response: buildDoc,
			Request: access.JSONOf[model.CancelRequest](),
		})
	cancel.Activity = 0 // As with runs, cancelling is allowed during cluster maintenance.
	routes := []access.Route{
		get("/v1/repositories", access.JSON(a.listRepositories),
			access.Doc{Summary: "List repositories and forges", Response: access.JSONOf[model.RepositoryList]()}),
		get(repository, access.JSON(a.showRepository), access.Doc{Summary: "A repository with its rights and schedules", Response: repositoryDoc}),
		post("/v1/repositories", access.RepoManage, "repo.add", access.JSON(a.add),
			access.Doc{Summary: "Add a repository and install its webhook", Request: access.JSONOf[model.AddRequest](), Response: repositoryDoc}),
		post(repository, access.RepoManage, "repo.set", access.JSON(a.set),
			access.Doc{Summary: "Change a repository's rights", Request: access.JSONOf[model.RightsRequest](), Response: repositoryDoc}),
		post("/v1/repository-removals", access.RepoManage, "repo.remove", access.JSON(a.remove),
			access.Doc{
				Summary: "Remove a repository and its webhook, and cancel its builds", Request: access.JSONOf[model.RemoveRequest](), Response: repositoryDoc,
			}),
		{
			Method: http.MethodPost, Pattern: hookPath + "{name...}", Permission: access.HookCall, LargeBody: maxHookBody, Form: true, Handler: webhook{a},
			Doc: &access.Doc{
				Summary: "Report that a repository has changed; needs a token or its forge's signature",
				Request: access.Content{Media: "*/*"}, Response: access.JSONOf[model.Meta](),
			},
		},
		get("/v1/builds", access.JSON(a.listBuilds), access.Doc{Summary: "List builds, newest first",
			Response: access.JSONOf[model.BuildList](), Parameters: []access.Parameter{
				inRepository, ofRef, access.Query[model.State]("state", "Only builds in this state."),
				access.Query[int64]("number", "Only the build of this number."),
				access.Query[string]("run", "Only the build of this run."),
				access.Query[string]("text", "Only builds whose title or author contains this, or whose commit starts with it."),
				access.Query[int]("limit", "The size of a page, up to 500."), access.Query[string]("after", "The field next of the previous page."),
			}}),
		get(build, access.JSON(a.showBuild), access.Doc{Summary: "A build with its commit statuses", Response: buildDoc}),
		get(build+"/why", access.JSON(a.whyBuild),
			access.Doc{Summary: "What a build waits for, or why it ended", Response: access.JSONOf[model.Explanation]()}),
		a.changesRoute(),
		get("/v1/refs/why", access.JSON(a.whyRef), access.Doc{Summary: "What has become of the last push to a ref",
			Response: access.JSONOf[model.Explanation](), Parameters: []access.Parameter{
				inRepository, ofRef, access.Query[string]("commit", "The commit that the ref should have."),
			}}),
		post("/v1/builds", access.BuildStart, "build.start", access.JSON(a.start),
			access.Doc{Summary: "Build the current commit of a ref", Parameters: key, Request: access.JSONOf[model.StartRequest](), Response: buildDoc}),
		post(build+"/rerun", access.BuildStart, "build.rerun", access.JSON(a.rerun),
			access.Doc{
				Summary: "Build a finished build's commit again: all its jobs, or some", Parameters: key,
				Request: access.JSONOf[runs.RerunRequest](), Response: buildDoc,
			}),
		post(build+"/approve", access.BuildApprove, "build.approve", access.JSON(a.approve),
			access.Doc{Summary: "Let the commit of a fork be built", Response: buildDoc}),
		cancel,
	}
	for i, r := range routes {
		routes[i].Scope = a.scopeOf(r.Method, r.Pattern)
	}
	return routes
}

func meta(kind string) model.Meta { return model.Meta{APIVersion: "forgeyard.dev/v1", Kind: kind} }

func caller(r *http.Request) string { return store.Text(access.CallerOf(r.Context()).String(), 256) }

// available returns an error if the fleet cannot run builds: its feature version is too old, no daemon
// runs the SourceCoordinator role, or it has no artifact store.
func (a API) available() error {
	switch {
	case !a.Runnable && a.View().Role(fsm.SourceCoordinator).Vacant():
		return model.ErrNotAvailable.Because("no daemon runs the SourceCoordinator role").Hinted("add it to the setting `roles`, or leave that setting out")
	case !a.HasBlobs:
		return model.ErrNotAvailable.Because("builds need an artifact store").Hinted("set cas.url in the configuration of every daemon")
	}
	return nil
}
