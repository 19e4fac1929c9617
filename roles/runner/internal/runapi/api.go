// This file has the dependencies and the route table of the API.

package runapi

import (
	"context"
	"io"
	"log/slog"
	"net/http"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/artifact"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/runner/internal/gateway"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// IdempotencyHeader is the HTTP header for an idempotency key. Submitting again with the same key returns the original run.
const IdempotencyHeader = access.IdempotencyHeader

const (
	apiVersion = "forgeyard.dev/v1"
	kindRun    = "Run"
	kindRuns   = "RunList"
)

// ErrNoArtifactStore (FY-RUN-003) means that this daemon has no artifact store configured.
var ErrNoArtifactStore = &access.Fault{
	Status: http.StatusServiceUnavailable, Code: "FY-RUN-003", Message: "this daemon has no artifact store",
	Hint: "set the artifact store's URL in the configuration of every daemon",
}

// SourceStore stores the source archives that clients upload. artifact.Sources implements it.
type SourceStore interface {
	Put(ctx context.Context, r io.Reader, want artifactmodel.Digest) (artifact.Source, error)
}

// APIConfig holds the dependencies of the routes. All but Store may be zero.
type APIConfig struct {
	Store   gateway.Database
	Blobs   gateway.Blobs    // if nil, requests for source archives and outputs fail with ErrNoArtifactStore
	Sources SourceStore      // stores uploaded sources; nil without an artifact store
	Logs    gateway.LogStore // stores job logs; nil without an artifact store
	Images  artifact.Kept    // stores the blobs of container images; if nil, jobs that push an image are refused

	Notify    func(topic string)              // notifies other components after a database commit; must not block
	Subscribe func(topic string, wake func()) // registers wake for a topic's notifications, like events.Bus.Subscribe

	Audit cluster.Audit                             // records actions on agents
	Whose func() (node fsm.NodeID, epoch fsm.Epoch) // returns the node and the epoch for audit records

	Admit  Admit // nil admits every run unchanged
	Limits QueueLimits
	Logger *slog.Logger
}

// API serves the routes of runs and agents. Any daemon may serve any of them.
type API struct {
	cfg   APIConfig
	quota *quota
	grown *broadcast // notifies log readers when any log has grown
}

// NewAPI returns an API.
func NewAPI(cfg APIConfig) *API {
	if cfg.Notify == nil {
		cfg.Notify = func(string) {}
	}
	if cfg.Admit == nil {
		cfg.Admit = admitAll
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.Whose == nil {
		cfg.Whose = func() (fsm.NodeID, fsm.Epoch) { return fsm.NodeID{}, 0 }
	}
	a := &API{cfg: cfg, quota: newQuota(cfg.Store, cfg.Limits), grown: newBroadcast()}
	if cfg.Subscribe != nil {
		cfg.Subscribe(events.Logs, a.grown.wake)
	}
	return a
}

// These query parameters are listed in the OpenAPI description.
var (
	keyParameter           = access.Header(access.IdempotencyHeader, "A repeated request with this key takes effect once.")
	stateParameter         = access.Query[model.RunState]("state", "Only runs in this state.")
	queueParameter         = access.Query[string]("queue", "Only runs of this queue.")
	runNameParameter       = access.Query[string]("name", "Only runs of this name, in any case; * stands for any text.")
	limitParameter         = access.Query[int]("limit", "The most rows to return.")
	afterParameter         = access.Query[string]("after", "The field next of the previous page.")
	attemptParameter       = access.Query[int]("attempt", "The attempt's number, starting at 1. The default is the newest attempt.")
	offsetParameter        = access.Query[int64]("offset", "The byte offset at which to begin.")
	followParameter        = access.Query[bool]("follow", "true: wait for the attempt to begin and for its log to end. Its result may be recorded later.")
	contentDigestParameter = access.Header("Content-Digest", "The SHA-256 that the archive must have, as RFC 9530 writes it.")
)

// Routes lists the routes, each with the permission it needs.
func (a *API) Routes() []access.Route {
	const get, post = http.MethodGet, http.MethodPost
	return []access.Route{
		{
			Method: post, Pattern: "/v1/runs", Permission: access.RunSubmit, Activity: access.Write, Handler: access.HandlerFunc(a.submit),
			Doc: &access.Doc{
				Summary: "Submit a run", Request: access.JSONOf[model.RunSpec](), Response: access.JSONOf[model.RunDocument](),
				Parameters: []access.Parameter{keyParameter},
			},
		},
		{
			Method: get, Pattern: "/v1/runs", Permission: access.RunRead, Handler: access.HandlerFunc(a.list),
			Doc: &access.Doc{
				Summary: "List runs, newest first", Response: access.JSONOf[model.RunListDocument](),
				Parameters: []access.Parameter{stateParameter, queueParameter, runNameParameter, limitParameter, afterParameter},
			},
		},
		{
			Method: get, Pattern: "/v1/runs/{id}", Permission: access.RunRead, Handler: access.HandlerFunc(a.show),
			Doc: &access.Doc{Summary: "A run with its jobs and attempts", Response: access.JSONOf[model.RunDocument]()},
		},
		{
			Method: post, Pattern: "/v1/runs/{id}/cancel", Permission: access.RunCancel, Audit: "run.cancel",
			Handler: access.HandlerFunc(a.cancel),
			Doc: &access.Doc{
				Summary: "Cancel a run or some of its jobs", Request: access.JSONOf[model.CancelRequest](), Response: access.JSONOf[model.RunDocument](),
			},
		},
		{
			Method: get, Pattern: "/v1/runs/{id}/artifacts", Permission: access.RunRead, Handler: access.HandlerFunc(a.artifacts),
			Doc: &access.Doc{Summary: "List a run's outputs", Response: access.JSONOf[model.ArtifactListDocument]()},
		},
		{
			Method: get, Pattern: "/v1/runs/{id}/jobs/{job}/artifacts/{name}", Permission: access.RunRead,
			Stream: true, Handler: access.HandlerFunc(a.download),
			Doc: &access.Doc{Summary: "Download an output, a tar in zstd", Response: access.Content{Media: "application/x-tar+zstd"}},
		},
		{
			Method: get, Pattern: "/v1/runs/{id}/jobs/{job}/logs", Permission: access.RunRead, Stream: true, Handler: access.HandlerFunc(a.logs),
			Doc: &access.Doc{
				Summary: "Read or follow a job's log", Response: access.Content{Media: "text/plain"},
				Parameters: []access.Parameter{attemptParameter, offsetParameter, followParameter},
			},
		},
		{
			Method: post, Pattern: "/v1/sources", Permission: access.RunSubmit, Activity: access.Write,
			Upload: MaxSource, Handler: access.HandlerFunc(a.upload),
			Doc: &access.Doc{
				Summary: "Upload a source tree, a tar in zstd", Request: access.Content{Media: "application/x-tar+zstd"},
				Response:   access.JSONOf[model.SourceDocument](),
				Parameters: []access.Parameter{contentDigestParameter},
			},
		},
		{
			Method: get, Pattern: "/v1/agents", Permission: access.ClusterRead, Handler: access.HandlerFunc(a.agents),
			Doc: &access.Doc{Summary: "List agents", Response: access.JSONOf[model.AgentListDocument]()},
		},
		{
			Method: get, Pattern: "/v1/agents/{id}", Permission: access.ClusterRead, Handler: access.HandlerFunc(a.agent),
			Doc: &access.Doc{Summary: "An agent", Response: access.JSONOf[model.AgentDocument]()},
		},
		{
			Method: post, Pattern: "/v1/agents/{id}/drain", Permission: access.ClusterManage, Handler: access.HandlerFunc(a.change(drainAgent)),
			Doc: &access.Doc{
				Summary: "Stop assigning new jobs to an agent", Request: access.JSONOf[model.AgentRequest](), Response: access.JSONOf[model.AgentDocument](),
			},
		},
		{
			Method: post, Pattern: "/v1/agents/{id}/undrain", Permission: access.ClusterManage, Handler: access.HandlerFunc(a.change(undrainAgent)),
			Doc: &access.Doc{
				Summary: "End an agent's drain", Request: access.JSONOf[model.AgentRequest](), Response: access.JSONOf[model.AgentDocument](),
			},
		},
		{
			Method: post, Pattern: "/v1/agents/{id}/quarantine", Permission: access.ClusterManage, Handler: access.HandlerFunc(a.change(quarantineAgent)),
			Doc: &access.Doc{
				Summary: "Quarantine an agent", Request: access.JSONOf[model.AgentRequest](), Response: access.JSONOf[model.AgentDocument](),
			},
		},
		{
			Method: post, Pattern: "/v1/agents/{id}/release", Permission: access.ClusterManage, Handler: access.HandlerFunc(a.change(releaseAgent)),
			Doc: &access.Doc{
				Summary: "End an agent's quarantine", Request: access.JSONOf[model.AgentRequest](), Response: access.JSONOf[model.AgentDocument](),
			},
		},
		a.poolRoute(), a.removeRoute(), a.rerunRoute(),
	}
}

// optionalJSON reads a body that may be missing.
func optionalJSON(w http.ResponseWriter, r *http.Request, v any) error {
	if r.ContentLength == 0 {
		return nil
	}
	return access.ReadJSON(w, r, v)
}
