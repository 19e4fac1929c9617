// What each route is for, and what it takes and answers. A new route needs a row; a test of the daemon says so.

package openapi

import (
	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster/admin"
	"github.com/forgeyard/forgeyard/cluster/features"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/audit"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/console"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/doctor"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recovery/dbrecovery"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recovery/raftrecovery"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/storesite"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/deploy"
	"github.com/forgeyard/forgeyard/roles/migration"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/scheduler"
)

type entry struct {
	summary           string
	parameters        string // of the query, and headers, which begin with a capital
	request, response content
}

func operations() map[string]entry {
	var (
		none   content
		text   = content{media: "text/plain"}
		bytes  = content{media: "application/octet-stream"}
		events = content{media: "text/event-stream"}
		object = is[map[string]any]()

		run, agent        = is[runner.RunDocument](), is[runner.AgentDocument]()
		member, change    = is[admin.Request](), is[admin.Change]()
		promotion, target = is[release.Promotion](), is[deploy.TargetDocument]()
	)
	const channel, key = "/v1/channels/{project}/{channel}", "Idempotency-Key"
	return map[string]entry{
		"GET /livez":           {"Whether the process serves", "", none, text},
		"GET /readyz":          {"Whether the daemon should get traffic", "verbose exclude", none, text},
		"GET /health":          {"The same as /readyz", "verbose exclude", none, text},
		"GET /status":          {"The state of deployments, without names", "", none, object},
		"GET /metrics":         {"Metrics for Prometheus", "", none, text},
		"GET /v1/version":      {"The daemon's build", "", none, is[server.Version]()},
		"GET /v1/openapi.json": {"This document", "", none, object},
		"GET /v1/events":       {"Follow events", "after follow subject Last-Event-ID", none, events},

		"POST /v1/runs":                                 {"Submit a run", key, is[runner.RunSpec](), run},
		"GET /v1/runs":                                  {"List runs, newest first", "state queue limit after", none, is[runner.RunListDocument]()},
		"GET /v1/runs/{id}":                             {"A run with its jobs and attempts", "", none, run},
		"POST /v1/runs/{id}/cancel":                     {"Cancel a run or some of its jobs", "", is[runner.CancelRequest](), run},
		"GET /v1/runs/{id}/why":                         {"Why a run's jobs wait", "", none, is[scheduler.WhyDocument]()},
		"GET /v1/runs/{id}/events":                      {"Follow a run's events from its beginning", "after follow Last-Event-ID", none, events},
		"GET /v1/runs/{id}/artifacts":                   {"List a run's outputs", "", none, is[runner.ArtifactListDocument]()},
		"GET /v1/runs/{id}/jobs/{job}/artifacts/{name}": {"Download an output, a tar in zstd", "", none, bytes},
		"GET /v1/runs/{id}/jobs/{job}/logs":             {"Read or follow a job's log", "attempt offset follow", none, text},
		"POST /v1/sources":                              {"Upload a source tree, a tar in zstd", "", bytes, is[runner.SourceDocument]()},
		"GET /v1/queues":                                {"Count the jobs of each queue", "", none, is[scheduler.QueuesDocument]()},

		"GET /v1/agents":                  {"List agents", "", none, is[runner.AgentListDocument]()},
		"GET /v1/agents/{id}":             {"An agent", "", none, agent},
		"POST /v1/agents/{id}/drain":      {"Lease nothing new to an agent", "", is[runner.AgentRequest](), agent},
		"POST /v1/agents/{id}/undrain":    {"End an agent's drain", "", is[runner.AgentRequest](), agent},
		"POST /v1/agents/{id}/quarantine": {"Quarantine an agent", "", is[runner.AgentRequest](), agent},
		"POST /v1/agents/{id}/release":    {"End an agent's quarantine", "", is[runner.AgentRequest](), agent},
		"GET /v1/gc":                      {"The last garbage collection", "", none, is[artifact.Collection]()},
		"POST /v1/gc":                     {"Collect blobs that nothing names", "", is[artifact.CollectRequest](), is[artifact.Collection]()},

		"POST /v1/release-files":               {"Upload a file for a release", "digest", bytes, is[release.Upload]()},
		"POST /v1/releases":                    {"Create a release", "", is[release.CreateRequest](), is[release.Release]()},
		"GET /v1/releases":                     {"List releases", "project limit after", none, is[release.ReleaseList]()},
		"GET /v1/releases/{project}/{version}": {"A release with its files", "", none, is[release.Release]()},

		"POST /v1/releases/{project}/{version}/delete": {"Delete a release that no channel needs", "", is[release.DeleteRequest](), is[release.Deletion]()},
		"POST /v1/releases/prune":                      {"Delete old releases that no channel needs", "", is[release.PruneRequest](), is[release.Deletion]()},

		"GET /v1/channels":                 {"List channels and publishers", "project", none, is[release.ChannelList]()},
		"GET " + channel:                   {"A channel with its history", "limit after", none, is[release.History]()},
		"POST " + channel:                  {"Create or change a channel", "", is[release.ChannelRequest](), is[release.Channel]()},
		"POST " + channel + "/promote":     {"Promote a release", key, is[release.PromoteRequest](), promotion},
		"POST " + channel + "/rollback":    {"Promote the channel's previous release", key, none, promotion},
		"GET /v1/promotions/{id}":          {"A promotion", "", none, promotion},
		"POST /v1/promotions/{id}/approve": {"Approve somebody else's promotion", "", none, promotion},
		"POST /v1/promotions/{id}/cancel":  {"Cancel a promotion that has not begun", "", none, promotion},
		"POST /v1/promotions/{id}/abandon": {"Fail a promotion that is stuck", "", none, promotion},
		"POST /v1/promotions/{id}/retry":   {"Repeat a failed promotion", key, none, promotion},

		"POST /v1/deploy/plan":             {"Check a bundle against the fleet", "", bytes, is[deploy.PlanDocument]()},
		"POST /v1/deployments":             {"Deploy a bundle", key, bytes, target},
		"GET /v1/deployments":              {"List deployments, newest first", "limit after", none, is[deploy.ListDocument]()},
		"GET /v1/deployments/{id}":         {"A deployment with its receipt", "", none, target},
		"POST /v1/deployments/{id}/abort":  {"Abort a deployment", "", none, target},
		"POST /v1/deployments/{id}/pause":  {"Hold a rolling deployment before its next node", "", none, target},
		"POST /v1/deployments/{id}/resume": {"Continue a rolling deployment", "", none, target},
		"POST /v1/deploy/images":           {"Upload a daemon image", "", bytes, is[deploy.ImageDocument]()},
		"GET /v1/deploy/status":            {"What is live, and each node's revision", "", none, is[deploy.StatusDocument]()},
		"GET /v1/deploy/manifest":          {"The manifest of what is live", "", none, is[deploy.Manifest]()},
		"POST /v1/deploy/rollback":         {"Deploy the previous revision", key, is[deploy.RollbackRequest](), target},
		"POST /v1/deploy/force-rollback":   {"Make the previous revision live without preconditions", key, is[deploy.RollbackRequest](), target},
		"GET /v1/docs/{page...}":           {"A page of the deployed documentation", "", none, text},
		"POST /v1/hooks/{name}":            {"Call a hook module, with a token or a signature", "X-Hub-Signature-256", object, is[deploy.HookResult]()},

		"GET /v1/migrations":       {"Schema versions, backfills and contract steps", "", none, is[migration.Status]()},
		"POST /v1/migrations/up":   {"Request the unfinished migration steps", "", none, is[migration.Status]()},
		"GET /v1/cluster/versions": {"The members' builds, and the supported mixes", "", none, is[features.Report]()},

		"GET /v1/cluster/status":       {"Quorum, leader, roles and findings", "", none, is[health.ClusterStatus]()},
		"GET /v1/cluster/members":      {"List members", "", none, is[health.MemberList]()},
		"GET /v1/cluster/roles":        {"List roles and their owners", "", none, is[health.RoleList]()},
		"GET /v1/cluster/actors":       {"This daemon's actor tree", "depth path", none, is[actors.Forest]()},
		"GET /v1/cluster/doctor":       {"Run every check", "", none, is[doctor.Report]()},
		"GET /v1/cluster/why":          {"Why a role is active or not", "role", none, is[doctor.Why]()},
		"GET /v1/cluster/whatif":       {"What losing nodes would do", "lose", none, is[doctor.WhatIf]()},
		"GET /v1/cluster/history":      {"Changes of leaders, owners and members", "subject role since limit", none, is[doctor.History]()},
		"GET /v1/cluster/audit":        {"Administrative acts, newest first", "actor action target since before limit", none, is[audit.List]()},
		"GET /v1/cluster/goroutines":   {"This daemon's goroutines", "", none, is[doctor.Goroutines]()},
		"GET /v1/cluster/certificates": {"Certificates and revocations", "", none, is[admin.Certificates]()},
		"GET /v1/cluster/maintenance":  {"The maintenance state", "", none, is[admin.Maintenance]()},

		"POST /v1/cluster/add":             {"Make a join token", "", is[membership.AddRequest](), is[membership.Added]()},
		"POST /v1/cluster/promote":         {"Make a learner a voter", "", is[membership.PromoteRequest](), is[membership.Promoted]()},
		"POST /v1/cluster/drain":           {"Move leadership and roles off a member", "", member, change},
		"POST /v1/cluster/undrain":         {"End a member's drain", "", member, change},
		"POST /v1/cluster/remove":          {"Remove a member for good", "", member, change},
		"POST /v1/cluster/transfer-leader": {"Move leadership", "", member, change},
		"POST /v1/cluster/maintenance":     {"Set the maintenance state", "", is[admin.MaintenanceRequest](), is[admin.MaintenanceChange]()},
		"POST /v1/cluster/activate":        {"Activate the newest feature version", "", is[admin.ActivateRequest](), is[admin.Activation]()},
		"POST /v1/cluster/revoke":          {"Revoke certificates", "", is[admin.RevokeRequest](), is[admin.Revoked]()},
		"POST /v1/cluster/rotate":          {"Take a step in rotating the authority", "", is[admin.RotateRequest](), is[admin.Rotated]()},
		"GET " + dbrecovery.Path:           {"Plan the recovery of the database", "generation", none, is[dbrecovery.Plan]()},
		"POST " + dbrecovery.Path:          {"Accept the database under a new generation", "", is[dbrecovery.Request](), is[dbrecovery.Plan]()},
		"GET " + storesite.Path:            {"Plan the recovery of the artifact store", "", none, is[storesite.Plan]()},
		"POST " + storesite.Path:           {"Make the artifact store this site's", "", is[storesite.Request](), is[storesite.Plan]()},
		"GET " + raftrecovery.ListPath:     {"List this node's Raft snapshots", "", none, is[raftrecovery.SnapshotList]()},
		"POST " + raftrecovery.ExportPath:  {"Export this node's coordination state", "", none, is[raftrecovery.Export]()},
		"POST " + console.LinksPath:        {"Make a sign-in link for the console", "", is[console.LinkRequest](), is[console.Link]()},
	}
}
