// What the routes that have no Doc of their own are for, and what they take and answer.

package openapi

import (
	"reflect"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/admin"
	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/features"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/console"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recovery/dbrecovery"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recovery/raftrecovery"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/storesite"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/deploy"
	deploymodel "github.com/forgeyard/forgeyard/roles/deploy/model"
	"github.com/forgeyard/forgeyard/roles/migration"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/scheduler"
)

const docsPattern = "/v1/docs/{page...}"

// The parameters of the routes below.
var (
	key           = access.Header(access.IdempotencyHeader, "A repeated request with this key takes effect once.")
	limit         = access.Query[int]("limit", "The most rows to return.")
	after         = access.Query[string]("after", "The next of an earlier page.")
	cursor        = access.Query[string]("after", "Go on after the event with this id.")
	lastEvent     = access.Header("Last-Event-ID", "Go on after the event with this id. It wins over after.")
	follow        = access.Query[bool]("follow", "true: wait for the attempt to begin and to end.")
	contentDigest = access.Header("Content-Digest", "The SHA-256 that the archive must have, as RFC 9530 writes it.")
	verbose       = access.Query[bool]("verbose", "List every check.")
	exclude       = access.Query[[]string]("exclude", "Checks to leave out.")
	past          = access.Query[bool]("follow", "false: end with an event of kind end, after what has happened so far.")
	subject       = access.Query[string]("subject", "Only what concerns this subject or one below it.")
	state         = access.Query[runner.RunState]("state", "Only runs in this state.")
	runName       = access.Query[string]("name", "Only runs of this name, in which * stands for any text.")
	queue         = access.Query[string]("queue", "Only runs of this queue.")
	attempt       = access.Query[int]("attempt", "From 1; the newest if absent.")
	offset        = access.Query[int64]("offset", "The byte to begin at.")
	digest        = access.Query[artifact.Digest]("digest", "The file is refused unless it has this digest.")
	project       = access.Query[string]("project", "Only of this project.")
	signature     = access.Header("X-Hub-Signature-256", "The HMAC of the body, instead of a token.")
	depth         = access.Query[int]("depth", "How many levels to show.")
	actorPath     = access.Query[string]("path", "Only this actor and those below it.")
	role          = access.Query[string]("role", "A role, such as scheduler.")
	lose          = access.Query[[]string]("lose", "The names or ids of the nodes.")
	since         = access.Query[time.Time]("since", "Nothing older than this.")
	actor         = access.Query[string]("actor", "Only the acts of this caller.")
	action        = access.Query[string]("action", "Only this action.")
	actTarget     = access.Query[string]("target", "Only acts on this target.")
	before        = access.Query[int64]("before", "The next of an earlier page.")
	generation    = access.Query[uint64]("generation", "The new generation; the next free one if absent.")
)

func route(summary string, request, response access.Content, parameters ...access.Parameter) access.Doc {
	return access.Doc{Summary: summary, Parameters: parameters, Request: request, Response: response}
}

func is[T any]() access.Content { return access.JSONOf[T]() }

func operations() map[string]access.Doc {
	var (
		none     access.Content
		text     = access.Content{Media: "text/plain"}
		markdown = access.Content{Media: "text/markdown"}
		bytes    = access.Content{Media: "application/octet-stream"}
		archive  = access.Content{Media: "application/x-tar+zstd"}
		events   = access.Content{Media: eventStream, Type: reflect.TypeFor[client.EventData]()}
		object   = is[map[string]any]()

		run, agent        = is[runner.RunDocument](), is[runner.AgentDocument]()
		member, change    = is[admin.Request](), is[admin.Change]()
		promotion, target = is[release.Promotion](), is[deploy.TargetDocument]()
	)
	const channel = "/v1/channels/{project}/{channel}"
	return map[string]access.Doc{
		"GET /livez":           route("Whether the process serves", none, text),
		"GET /readyz":          route("Whether the daemon should get traffic", none, text, verbose, exclude),
		"GET /health":          route("The same as /readyz", none, text, verbose, exclude),
		"GET /status":          route("The state of deployments, without names", none, is[deploymodel.PublicStatus]()),
		"GET /metrics":         route("Metrics for Prometheus", none, text),
		"GET /v1/version":      route("The daemon's build", none, is[server.Version]()),
		"GET /v1/openapi.json": route("This document", none, object),
		"GET /v1/events":       route("Follow events", none, events, cursor, past, subject, lastEvent),

		"POST /v1/runs":                                 route("Submit a run", is[runner.RunSpec](), run, key),
		"GET /v1/runs":                                  route("List runs, newest first", none, is[runner.RunListDocument](), state, queue, runName, limit, after),
		"GET /v1/runs/{id}":                             route("A run with its jobs and attempts", none, run),
		"POST /v1/runs/{id}/cancel":                     route("Cancel a run or some of its jobs", is[runner.CancelRequest](), run),
		"GET /v1/runs/{id}/why":                         route("Why a run's jobs wait", none, is[scheduler.WhyDocument]()),
		"GET /v1/runs/{id}/events":                      route("Follow a run's events from its beginning", none, events, cursor, past, lastEvent, subject),
		"GET /v1/runs/{id}/artifacts":                   route("List a run's outputs", none, is[runner.ArtifactListDocument]()),
		"GET /v1/runs/{id}/jobs/{job}/artifacts/{name}": route("Download an output, a tar in zstd", none, archive),
		"GET /v1/runs/{id}/jobs/{job}/logs":             route("Read or follow a job's log", none, text, attempt, offset, follow),
		"POST /v1/sources":                              route("Upload a source tree, a tar in zstd", archive, is[runner.SourceDocument](), contentDigest),
		"GET /v1/queues":                                route("Count the jobs of each queue", none, is[scheduler.QueuesDocument]()),

		"GET /v1/agents":                  route("List agents", none, is[runner.AgentListDocument]()),
		"GET /v1/agents/{id}":             route("An agent", none, agent),
		"POST /v1/agents/{id}/drain":      route("Lease nothing new to an agent", is[runner.AgentRequest](), agent),
		"POST /v1/agents/{id}/undrain":    route("End an agent's drain", is[runner.AgentRequest](), agent),
		"POST /v1/agents/{id}/quarantine": route("Quarantine an agent", is[runner.AgentRequest](), agent),
		"POST /v1/agents/{id}/release":    route("End an agent's quarantine", is[runner.AgentRequest](), agent),
		"GET /v1/gc":                      route("The last garbage collection", none, is[artifact.Collection]()),
		"POST /v1/gc":                     route("Collect blobs that nothing names", is[artifact.CollectRequest](), is[artifact.Collection]()),

		"POST /v1/release-files":               route("Upload a file for a release", bytes, is[release.Upload](), digest),
		"POST /v1/releases":                    route("Create a release", is[release.CreateRequest](), is[release.Release]()),
		"GET /v1/releases":                     route("List releases", none, is[release.ReleaseList](), project, limit, after),
		"GET /v1/releases/{project}/{version}": route("A release with its files", none, is[release.Release]()),

		"POST /v1/releases/{project}/{version}/delete": route("Delete a release that no channel needs", is[release.DeleteRequest](), is[release.Deletion]()),
		"POST /v1/releases/prune":                      route("Delete old releases that no channel needs", is[release.PruneRequest](), is[release.Deletion]()),

		"GET /v1/channels":                 route("List channels and publishers", none, is[release.ChannelList](), project),
		"GET " + channel:                   route("A channel with its history", none, is[release.History](), limit, after),
		"POST " + channel:                  route("Create or change a channel", is[release.ChannelRequest](), is[release.Channel]()),
		"POST " + channel + "/promote":     route("Promote a release", is[release.PromoteRequest](), promotion, key),
		"POST " + channel + "/rollback":    route("Promote the channel's previous release", none, promotion, key),
		"GET /v1/promotions/{id}":          route("A promotion", none, promotion),
		"POST /v1/promotions/{id}/approve": route("Approve somebody else's promotion", none, promotion),
		"POST /v1/promotions/{id}/reject":  route("Reject a promotion that waits for approval", is[release.RejectRequest](), promotion),
		"POST /v1/promotions/{id}/cancel":  route("Cancel a promotion that has not begun", none, promotion),
		"POST /v1/promotions/{id}/abandon": route("Fail a promotion that is stuck", none, promotion),
		"POST /v1/promotions/{id}/retry":   route("Repeat a failed promotion", none, promotion, key),

		"POST /v1/deploy/plan":             route("Check a bundle against the fleet", bytes, is[deploy.PlanDocument]()),
		"POST /v1/deployments":             route("Deploy a bundle", bytes, target, key),
		"GET /v1/deployments":              route("List deployments, newest first", none, is[deploy.ListDocument](), limit, after),
		"GET /v1/deployments/{id}":         route("A deployment with its receipt", none, target),
		"POST /v1/deployments/{id}/abort":  route("Abort a deployment", none, target),
		"POST /v1/deployments/{id}/pause":  route("Hold a rolling deployment before its next node", none, target),
		"POST /v1/deployments/{id}/resume": route("Continue a rolling deployment", none, target),
		"POST /v1/deploy/images":           route("Upload a daemon image", bytes, is[deploy.ImageDocument]()),
		"GET /v1/deploy/status":            route("What is live, and each node's revision", none, is[deploy.StatusDocument]()),
		"GET /v1/deploy/manifest":          route("The manifest of what is live", none, is[deploy.Manifest]()),
		"POST /v1/deploy/rollback":         route("Deploy the previous revision", is[deploy.RollbackRequest](), target, key),
		"POST /v1/deploy/force-rollback":   route("Make the previous revision live without preconditions", is[deploy.RollbackRequest](), target, key),
		"GET " + docsPattern:               route("A page of the deployed documentation, or without a page their list", none, markdown),
		"POST /v1/hooks/{name}":            route("Call a hook module, with a token or a signature", object, is[deploy.HookResult](), signature),

		"GET /v1/migrations":       route("Schema versions, backfills and contract steps", none, is[migration.Status]()),
		"POST /v1/migrations/up":   route("Request the unfinished migration steps", none, is[migration.Status]()),
		"GET /v1/cluster/versions": route("The members' builds, and the supported mixes", none, is[features.Report]()),

		"GET /v1/cluster/status":       route("Quorum, leader, roles and findings", none, is[health.ClusterStatus]()),
		"GET /v1/cluster/members":      route("List members", none, is[health.MemberList]()),
		"GET /v1/cluster/roles":        route("List roles and their owners", none, is[health.RoleList]()),
		"GET /v1/cluster/actors":       route("This daemon's actor tree", none, is[actors.Forest](), depth, actorPath),
		"GET /v1/cluster/doctor":       route("Run every check", none, is[diagnosis.Report]()),
		"GET /v1/cluster/why":          route("Why a role is active or not", none, is[diagnosis.Why](), role),
		"GET /v1/cluster/whatif":       route("What losing nodes would do", none, is[diagnosis.WhatIf](), lose),
		"GET /v1/cluster/history":      route("Changes of leaders, owners and members", none, is[diagnosis.History](), subject, role, since, limit),
		"GET /v1/cluster/audit":        route("Administrative acts, newest first", none, is[model.AuditList](), actor, action, actTarget, since, before, limit),
		"GET /v1/cluster/goroutines":   route("This daemon's goroutines", none, is[diagnosis.Goroutines]()),
		"GET /v1/cluster/certificates": route("Certificates and revocations", none, is[admin.Certificates]()),
		"GET /v1/cluster/maintenance":  route("The maintenance state", none, is[admin.Maintenance]()),

		"POST /v1/cluster/add":             route("Make a join token", is[membership.AddRequest](), is[membership.Added]()),
		"POST /v1/cluster/promote":         route("Make a learner a voter", is[membership.PromoteRequest](), is[membership.Promoted]()),
		"POST /v1/cluster/drain":           route("Move leadership and roles off a member", member, change),
		"POST /v1/cluster/undrain":         route("End a member's drain", member, change),
		"POST /v1/cluster/remove":          route("Remove a member for good", member, change),
		"POST /v1/cluster/transfer-leader": route("Move leadership", member, change),
		"POST /v1/cluster/maintenance":     route("Set the maintenance state", is[admin.MaintenanceRequest](), is[admin.MaintenanceChange]()),
		"POST /v1/cluster/activate":        route("Activate the newest feature version", is[admin.ActivateRequest](), is[admin.Activation]()),
		"POST /v1/cluster/revoke":          route("Revoke certificates", is[admin.RevokeRequest](), is[admin.Revoked]()),
		"POST /v1/cluster/rotate":          route("Take a step in rotating the authority", is[admin.RotateRequest](), is[admin.Rotated]()),
		"GET " + dbrecovery.Path:           route("Plan the recovery of the database", none, is[model.DatabaseRecovery](), generation),
		"POST " + dbrecovery.Path:          route("Accept the database under a new generation", is[model.DatabaseRecoveryRequest](), is[model.DatabaseRecovery]()),
		"GET " + storesite.Path:            route("Plan the recovery of the artifact store", none, is[model.StoreRecovery]()),
		"POST " + storesite.Path:           route("Make the artifact store this site's", is[model.StoreRecoveryRequest](), is[model.StoreRecovery]()),
		"GET " + raftrecovery.ListPath:     route("List this node's Raft snapshots", none, is[model.SnapshotList]()),
		"POST " + raftrecovery.ExportPath:  route("Export this node's coordination state", none, is[model.SnapshotExport]()),
		"POST " + console.LinksPath:        route("Make a sign-in link for the console", is[model.ConsoleLinkRequest](), is[model.ConsoleLink]()),
	}
}
