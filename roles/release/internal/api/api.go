// Package api serves the release routes. Any daemon can serve them, because they only store requests and approvals, and
// never publish.
package api

import (
	"context"
	"log/slog"
	"net/http"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/artifact"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// These are the page sizes of lists.
const (
	defaultLimit = 50
	maxLimit     = 500
)

// Database is the part of roles/store that needs no role guard.
type Database interface {
	Batch(ctx context.Context, fill func(*pgx.Batch)) error
	Confirmation() func(context.Context) error
}

// Config holds the dependencies of the routes.
type Config struct {
	DB         Database
	Blobs      artifact.Store // the artifacts of runs; nil without an artifact store
	Files      artifact.Kept  // the files of releases; nil without an artifact store
	Publishers []string       // names, sorted
	View       func() cluster.View
	Runnable   bool // whether this daemon is configured to run the role
	Admit      func(context.Context, model.Intent) (revision string, err error)
	Changed    func() // called after a commit that wrote events or created work
	Logger     *slog.Logger

	// CheckPublisher, if set, returns an error if the named publisher can never be used for a channel.
	CheckPublisher func(ctx context.Context, name string) error

	uploads *recentUploads // the cache of recent uploads; Routes sets it
}

type api struct{ Config }

// handler returns the status and the document of a successful request.
type handler func(http.ResponseWriter, *http.Request) (int, any, error)

// The parameters of the routes, for their descriptions.
var (
	digestParameter  = access.Query[artifactmodel.Digest]("digest", "The file is refused unless it has this digest.")
	layerParameter   = access.Query[bool]("layer", "The file may be a layer of an image, so the daemon verifies it during the upload.")
	projectParameter = access.Query[string]("project", "List only the entries of this project.")
	limitParameter   = access.Query[int]("limit", "The most rows to return.")
	afterParameter   = access.Query[string]("after", "The field next of the previous page.")
	keyParameter     = access.Header(access.IdempotencyHeader, "A repeated request with this key takes effect once.")
)

// Routes returns the release routes.
func Routes(cfg Config) []access.Route {
	cfg.uploads = &recentUploads{}
	a := api{cfg}
	get := func(pattern string, h handler, doc *access.Doc) access.Route {
		return access.Route{Method: http.MethodGet, Pattern: pattern, Permission: access.ReleaseRead, Handler: a.serve(h), Doc: doc}
	}
	post := func(pattern string, p access.Permission, activity access.Activity, audit string, h handler, doc *access.Doc) access.Route {
		return access.Route{Method: http.MethodPost, Pattern: pattern, Permission: p, Activity: activity, Audit: audit, Handler: a.serve(h), Doc: doc}
	}
	upload := post("/v1/release-files", access.ReleaseCreate, access.Write, "", a.withRole(a.upload), &access.Doc{
		Summary: "Upload a file for a release", Request: access.Content{Media: "application/octet-stream"}, Response: access.JSONOf[model.Upload](),
		Parameters: []access.Parameter{digestParameter, layerParameter},
	})
	upload.Upload, upload.Unparsed = model.MaxFileSize, true
	create := post("/v1/releases", access.ReleaseCreate, access.Write, "release.create", a.withRole(a.create), &access.Doc{
		Summary: "Create a release", Request: access.JSONOf[model.CreateRequest](), Response: access.JSONOf[model.Release](),
	})
	create.Stream = true // Turn off the request deadline, because copying a run's artifacts may take longer.
	const channel, promotion = "/v1/channels/{project}/{channel}", "/v1/promotions/{id}"
	routes := []access.Route{
		upload, create,
		get("/v1/releases", a.listReleases, &access.Doc{
			Summary: "List releases", Response: access.JSONOf[model.ReleaseList](),
			Parameters: []access.Parameter{projectParameter, limitParameter, afterParameter},
		}),
		get("/v1/releases/{project}/{version}", a.showRelease,
			&access.Doc{Summary: "A release with its files", Response: access.JSONOf[model.Release]()}),
		post("/v1/releases/{project}/{version}/delete", access.ReleaseManage, access.Write, "release.delete", a.delete, &access.Doc{
			Summary: "Delete a release that no channel needs", Request: access.JSONOf[model.DeleteRequest](), Response: access.JSONOf[model.Deletion](),
		}),
		post("/v1/releases/prune", access.ReleaseManage, access.Write, "release.prune", a.prune, &access.Doc{
			Summary: "Delete old releases that no channel needs", Request: access.JSONOf[model.PruneRequest](), Response: access.JSONOf[model.Deletion](),
			Parameters: []access.Parameter{pruneAfterParameter},
		}),
		get("/v1/channels", a.listChannels, &access.Doc{
			Summary: "List channels and publishers", Response: access.JSONOf[model.ChannelList](),
			Parameters: []access.Parameter{projectParameter},
		}),
		get(channel, a.history, &access.Doc{
			Summary: "A channel with its history", Response: access.JSONOf[model.History](),
			Parameters: []access.Parameter{limitParameter, afterParameter},
		}),
		get(promotion, a.showPromotion,
			&access.Doc{Summary: "A promotion", Response: access.JSONOf[model.Promotion]()}),
		post(channel, access.ReleaseManage, access.Write, "release.channel", a.withRole(a.setChannel), &access.Doc{
			Summary: "Create or change a channel", Request: access.JSONOf[model.ChannelRequest](), Response: access.JSONOf[model.Channel](),
		}),
		post(channel+"/promote", access.ReleasePromote, access.Promotion, "release.promote", a.withRole(a.promote), &access.Doc{
			Summary: "Promote a release", Request: access.JSONOf[model.PromoteRequest](), Response: access.JSONOf[model.Promotion](),
			Parameters: []access.Parameter{keyParameter},
		}),
		post(channel+"/rollback", access.ReleasePromote, access.Promotion, "release.rollback", a.withRole(a.rollback), &access.Doc{
			Summary: "Promote the channel's previous release", Response: access.JSONOf[model.Promotion](),
			Parameters: []access.Parameter{
				keyParameter, access.Query[string]("expect", "The version that the channel must have now."),
			},
		}),
		post(promotion+"/retry", access.ReleasePromote, access.Promotion, "release.retry", a.withRole(a.retry), &access.Doc{
			Summary: "Repeat a failed promotion", Response: access.JSONOf[model.Promotion](),
			Parameters: []access.Parameter{keyParameter},
		}),
		post(promotion+"/approve", access.ReleaseApprove, access.Write, "release.approve", a.approve,
			&access.Doc{Summary: "Approve somebody else's promotion", Response: access.JSONOf[model.Promotion]()}),
		post(promotion+"/reject", access.ReleaseApprove, access.Write, "release.reject", a.reject, &access.Doc{
			Summary: "Reject a promotion that waits for approval", Request: access.JSONOf[model.RejectRequest](), Response: access.JSONOf[model.Promotion](),
		}),
		post(promotion+"/cancel", access.ReleasePromote, access.Write, "release.cancel", a.cancel,
			&access.Doc{Summary: "Cancel a promotion that has not begun", Response: access.JSONOf[model.Promotion]()}),
		post(promotion+"/abandon", access.ReleaseManage, access.Write, "release.abandon", a.abandon,
			&access.Doc{Summary: "Fail a promotion that is stuck", Response: access.JSONOf[model.Promotion]()}),
	}
	for i, r := range routes {
		routes[i].Scope, routes[i].Previews = a.scopeOf(r.Method, r.Pattern), previewScopeOf(r.Method, r.Pattern)
	}
	return append(routes, a.shipmentRoutes()...)
}

func (a api) serve(h handler) http.Handler {
	return access.JSON(func(w http.ResponseWriter, r *http.Request) (int, any, error) {
		status, doc, err := h(w, r)
		if err == nil {
			return status, doc, nil
		}
		if status, _ := access.Explain(err); status == http.StatusInternalServerError {
			a.Logger.Error("a release request failed", "path", r.URL.Path, "request_id", w.Header().Get(access.RequestIDHeader), "err", err)
		}
		return 0, nil, err
	})
}

// withRole wraps a handler so that it refuses a request if no daemon runs the release coordinator role.
func (a api) withRole(h handler) handler {
	return func(w http.ResponseWriter, r *http.Request) (int, any, error) {
		if !a.Runnable && !a.coordinated() {
			return 0, nil, model.ErrNoRole
		}
		return h(w, r)
	}
}

func (a api) coordinated() bool {
	return !a.View().Role(fsm.ReleaseCoordinator).Owner.IsZero()
}

// write runs a client's database transaction.
func (a api) write(ctx context.Context, fill func(*pgx.Batch)) error {
	return a.writeBehind(ctx, store.FenceIn(ctx), fill)
}

// writeBehind runs a database transaction that begins with a fence. After a success it calls a.Changed, because the
// transaction may have created events or work for the coordinator.
func (a api) writeBehind(ctx context.Context, fence store.Fence, fill func(*pgx.Batch)) error {
	err := a.DB.Batch(ctx, func(b *pgx.Batch) {
		fence.Queue(b)
		fill(b)
	})
	if err == nil {
		a.Changed()
	}
	return err
}

func meta(kind string) model.Meta { return model.Meta{APIVersion: "forgeyard.dev/v1", Kind: kind} }

func caller(r *http.Request) string { return access.CallerOf(r.Context()).String() }

// page holds the parameters "limit" and "after" of a list request. Lists are ordered by sequence number (the ordinal), newest first.
type page struct {
	limit int
	after int64 // 0 starts at the newest row
}

func pageOf(r *http.Request) (p page, err error) {
	q := r.URL.Query()
	if p.limit, err = access.QueryInt(q, "limit", defaultLimit, maxLimit); err != nil {
		return p, err
	}
	if q.Get("after") != "" {
		if p.after, err = strconv.ParseInt(q.Get("after"), 10, 64); err != nil || p.after < 1 {
			return p, access.ErrBadRequest.Because("the parameter `after` must be the value of `next` from an earlier page")
		}
	}
	return p, nil
}

// numbered is a row of a list with its sequence number.
type numbered[T any] struct {
	ordinal int64
	item    T
}

// cut trims rows, which were read with limit+1, to one page. It also returns the cursor of the next page.
func cut[T any](rows []numbered[T], limit int) (items []T, next string) {
	if len(rows) > limit {
		rows, next = rows[:limit], strconv.FormatInt(rows[limit-1].ordinal, 10)
	}
	items = slices.Grow([]T{}, len(rows))
	for _, row := range rows {
		items = append(items, row.item)
	}
	return items, next
}
