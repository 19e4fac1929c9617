// Package api serves the HTTP routes for deployments. Any daemon serves every route, even during a deployment.
package api

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/coordinator"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/participant"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/record"
	"github.com/forgeyard/forgeyard/roles/deploy/loader"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
)

const (
	defaultPage = 20
	maxPage     = 200
	// inspectTimeout is how long a status request waits for a node's report.
	inspectTimeout = 2 * time.Second
)

// Config holds the routes' settings and dependencies.
type Config struct {
	DB      record.DB
	Blobs   artifact.Kept // nil without an artifact store
	Node    *participant.Node
	Fleet   coordinator.Fleet
	Loader  loader.Loader
	Enabled bool
	// CanRoll lists the failed preconditions of a rolling deployment.
	CanRoll func(context.Context, []model.NodeStatus) []string
	// Waiting returns the reason why a rolling deployment is waiting.
	Waiting func(context.Context, model.Target) string
	Changed func() // called after a deployment request was stored or aborted
	Now     func() time.Time
}

// API serves the deployment routes.
type API struct {
	cfg    Config
	public publicCache
}

// New returns an API.
func New(cfg Config) *API {
	cfg.Fleet.Timeout = min(cfg.Fleet.Timeout, inspectTimeout)
	return &API{cfg: cfg, public: publicCache{lock: make(chan struct{}, 1)}}
}

// These parameters appear in the API's description.
var (
	limitParameter = access.Query[int]("limit", "The most rows to return.")
	afterParameter = access.Query[string]("after", "The field next of the previous page.")
	keyParameter   = access.Header(access.IdempotencyHeader, "A repeated request with this key takes effect once.")
)

// Routes lists the routes.
func (a *API) Routes() []access.Route {
	const get, post, read, apply = http.MethodGet, http.MethodPost, access.DeployRead, access.DeployApply
	return []access.Route{
		{
			Method: get, Pattern: "/status", Permission: access.Public, Handler: http.HandlerFunc(a.publicStatus),
			Doc: &access.Doc{Summary: "The state of deployments, without node or module names", Response: access.JSONOf[model.PublicStatus]()},
		},
		{
			Method: get, Pattern: "/v1/deploy/status", Permission: read, Handler: serve(a.status),
			Doc: &access.Doc{Summary: "What is live, and each node's revision", Response: access.JSONOf[model.StatusDocument]()},
		},
		{
			Method: get, Pattern: "/v1/deploy/manifest", Permission: read, Handler: serve(a.manifest),
			Doc: &access.Doc{Summary: "The manifest of what is live", Response: access.JSONOf[model.Manifest]()},
		},
		{
			Method: get, Pattern: "/v1/deployments", Permission: read, Handler: serve(a.list),
			Doc: &access.Doc{
				Summary: "List deployments, newest first", Response: access.JSONOf[model.ListDocument](),
				Parameters: []access.Parameter{limitParameter, afterParameter},
			},
		},
		{
			Method: get, Pattern: "/v1/deployments/{id}", Permission: read, Handler: serve(a.show),
			Doc: &access.Doc{Summary: "A deployment with its receipt", Response: access.JSONOf[model.TargetDocument]()},
		},
		{
			Method: get, Pattern: "/v1/docs/{page...}", Permission: read, Handler: http.HandlerFunc(a.docs),
			Doc: &access.Doc{
				Summary: "A page of the deployed documentation, or the list of pages if none is given", Response: access.Content{Media: "text/markdown"},
			},
		},
		{
			Method: post, Pattern: "/v1/deploy/plan", Permission: apply, Upload: bundle.MaxArtifact, Handler: serve(a.plan),
			Doc: &access.Doc{
				Summary: "Check a bundle against the fleet", Request: access.Content{Media: "application/octet-stream"},
				Response: access.JSONOf[model.PlanDocument](),
			},
		},
		{
			Method: post, Pattern: "/v1/deployments", Permission: apply, Upload: bundle.MaxArtifact,
			Activity: access.Deployment, Audit: "deploy.apply", Handler: serve(a.apply),
			Doc: &access.Doc{
				Summary: "Deploy a bundle", Request: access.Content{Media: "application/octet-stream"}, Response: access.JSONOf[model.TargetDocument](),
				Parameters: []access.Parameter{keyParameter},
			},
		},
		{
			Method: post, Pattern: "/v1/deployments/{id}/abort", Permission: apply, Audit: "deploy.abort", Handler: serve(a.abort),
			Doc: &access.Doc{Summary: "Abort a deployment", Response: access.JSONOf[model.TargetDocument]()},
		},
		{
			Method: post, Pattern: "/v1/deployments/{id}/pause", Permission: apply, Audit: "deploy.pause", Handler: serve(a.pause(true)),
			Doc: &access.Doc{Summary: "Hold a rolling deployment before its next node", Response: access.JSONOf[model.TargetDocument]()},
		},
		{
			Method: post, Pattern: "/v1/deployments/{id}/resume", Permission: apply, Activity: access.Deployment,
			Audit: "deploy.resume", Handler: serve(a.pause(false)),
			Doc: &access.Doc{Summary: "Continue a rolling deployment", Response: access.JSONOf[model.TargetDocument]()},
		},
		{
			Method: post, Pattern: "/v1/deploy/images", Permission: apply, Upload: bundle.MaxImage,
			Activity: access.Deployment, Audit: "deploy.image", Handler: serve(a.uploadImage),
			Doc: &access.Doc{
				Summary: "Upload a daemon image", Request: access.Content{Media: "application/octet-stream"}, Response: access.JSONOf[model.ImageDocument](),
			},
		},
		{
			Method: post, Pattern: "/v1/deploy/rollback", Permission: apply, Activity: access.Deployment,
			Audit: "deploy.rollback", Handler: serve(a.rollback(false)),
			Doc: &access.Doc{
				Summary: "Deploy the previous revision", Request: access.JSONOf[model.RollbackRequest](), Response: access.JSONOf[model.TargetDocument](),
				Parameters: []access.Parameter{keyParameter},
			},
		},
		{
			Method: post, Pattern: "/v1/deploy/force-rollback", Permission: apply, Activity: access.Deployment,
			Audit: "deploy.force-rollback", StepUp: true, Handler: serve(a.rollback(true)),
			Doc: &access.Doc{
				Summary: "Make the previous revision live without preconditions",
				Request: access.JSONOf[model.RollbackRequest](), Response: access.JSONOf[model.TargetDocument](),
				Parameters: []access.Parameter{keyParameter},
			},
		},
	}
}

// serve returns an HTTP handler that responds with the document that the given function returns.
func serve[Document any](h func(http.ResponseWriter, *http.Request) (Document, error)) http.Handler {
	return access.JSON(func(w http.ResponseWriter, r *http.Request) (int, Document, error) {
		doc, err := h(w, r)
		if w.Header().Get("Location") != "" {
			return http.StatusCreated, doc, err
		}
		return http.StatusOK, doc, err
	})
}

func header(kind string) model.Header {
	return model.Header{APIVersion: "forgeyard.dev/v1", Kind: kind}
}

func document(t *model.Target) model.TargetDocument {
	return model.TargetDocument{Header: header("Deployment"), Target: *t}
}

func (a *API) status(_ http.ResponseWriter, r *http.Request) (d model.StatusDocument, err error) {
	d.Header = header("DeploymentStatus")
	d.Nodes = a.cfg.Fleet.Inspect(r.Context())
	slices.SortFunc(d.Nodes, func(x, y model.NodeStatus) int { return strings.Compare(x.Name, y.Name) })
	view := a.cfg.Fleet.View()
	if grant := view.Role(fsm.DeploymentCoordinator); !grant.Vacant() {
		owner, _ := view.Member(grant.Owner)
		d.Coordinator, d.Epoch = owner.Name, grant.Epoch
	}
	if fault := a.unavailable(func() []model.NodeStatus { return d.Nodes }); fault != nil {
		d.Warning = fault.Message + "; " + fault.Hint
	}
	if d.Live, err = a.cfg.DB.Live(r.Context()); err != nil {
		return d, err
	}
	if d.Image, err = a.cfg.DB.LiveImage(r.Context()); err != nil {
		return d, err
	}
	if d.Pending, err = a.cfg.DB.Pending(r.Context()); d.Pending != nil {
		d.Pending.Waiting = a.cfg.Waiting(r.Context(), *d.Pending)
	}
	return d, err
}

func (a *API) manifest(_ http.ResponseWriter, r *http.Request) (bundle.Manifest, error) {
	live, err := a.cfg.DB.Live(r.Context())
	if err != nil {
		return bundle.Manifest{}, err
	}
	return a.cfg.DB.Manifest(r.Context(), live)
}

func (a *API) list(_ http.ResponseWriter, r *http.Request) (d model.ListDocument, err error) {
	limit, err := access.QueryInt(r.URL.Query(), "limit", defaultPage, maxPage)
	if err != nil {
		return d, err
	}
	var after int64
	if text := r.URL.Query().Get("after"); text != "" {
		if after, err = strconv.ParseInt(text, 10, 64); err != nil || after < 1 {
			return d, access.ErrBadRequest.Because("after: %.20q is not the value of `next` from an earlier page", text)
		}
	}
	d.Header = header("DeploymentList")
	if d.Targets, err = a.cfg.DB.List(r.Context(), after, limit+1); len(d.Targets) > limit {
		d.Targets, d.Next = d.Targets[:limit], strconv.FormatInt(d.Targets[limit-1].Seq, 10)
	}
	return d, err
}

func (a *API) show(_ http.ResponseWriter, r *http.Request) (model.TargetDocument, error) {
	t, err := a.find(r.Context(), r.PathValue("id"))
	if err != nil {
		return model.TargetDocument{}, err
	}
	t.Waiting = a.cfg.Waiting(r.Context(), *t)
	return document(t), nil
}

var errNoDeployment = access.ErrNotFound.Hinted("list them with: forgeyard deploy list")

// find looks up a target (a request to deploy a bundle) by its ID, a unique prefix of that, or its deployment's ID.
func (a *API) find(ctx context.Context, id string) (*model.Target, error) {
	var found []model.Target
	var err error
	if prefix := strings.ToUpper(id); strings.Trim(prefix, "0123456789ABCDEFGHJKMNPQRSTVWXYZ") == "" {
		found, err = a.cfg.DB.Find(ctx, prefix)
	}
	switch {
	case err != nil:
		return nil, err
	case len(found) == 0:
		return nil, errNoDeployment.Because("there is no deployment %.40q", id)
	case len(found) > 1:
		return nil, errNoDeployment.Because("more than one deployment id begins with %q", id)
	}
	return &found[0], nil
}

func (a *API) docs(w http.ResponseWriter, r *http.Request) {
	g := a.cfg.Node.Serving()
	defer g.Release()
	path := r.PathValue("page")
	switch page, ok := g.Docs[path]; {
	case path == "":
		access.WriteJSON(w, http.StatusOK, model.DocsDocument{Header: header("Docs"), Pages: append([]string{}, slices.Sorted(maps.Keys(g.Docs))...)})
	case !ok:
		access.WriteError(w, access.ErrNotFound.Because("the live docs catalog has no page %.80q", path).Hinted("GET /v1/docs/ lists them"))
	default:
		w.Header().Set("Content-Type", "text/markdown; charset=utf-8")
		_, _ = w.Write([]byte(page)) // The error is ignored, because the write fails only if the client has disconnected.
	}
}
