// This file calls the routes that show and explain the state of a daemon and its cluster.

package client

import (
	"context"
	"encoding/json"
	"net/url"
	"strconv"
	"time"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	cluster "github.com/forgeyard/forgeyard/cluster/model"
	deploy "github.com/forgeyard/forgeyard/roles/deploy/model"
)

// Live is the liveness check. It fails unless a daemon's process responds.
func (c *Client) Live(ctx context.Context) (Text, error) {
	return get[Text](ctx, c, "/livez", nil)
}

// Ready is the readiness check. It fails unless a daemon should get API requests.
func (c *Client) Ready(ctx context.Context) (Text, error) {
	return get[Text](ctx, c, "/readyz", nil)
}

// PublicStatus returns an anonymized status of the deployments. It needs no credential.
func (c *Client) PublicStatus(ctx context.Context) (deploy.PublicStatus, error) {
	return get[deploy.PublicStatus](ctx, c, "/status", nil)
}

// Metrics returns a daemon's metrics for Prometheus.
func (c *Client) Metrics(ctx context.Context) (Text, error) {
	return get[Text](ctx, c, "/metrics", nil)
}

// OpenAPI returns a daemon's OpenAPI document.
func (c *Client) OpenAPI(ctx context.Context) (json.RawMessage, error) {
	return get[json.RawMessage](ctx, c, v1("openapi.json"), nil)
}

// Version returns a daemon's Forgeyard version.
func (c *Client) Version(ctx context.Context) (cluster.Version, error) {
	return get[cluster.Version](ctx, c, v1("version"), nil)
}

// Versions returns the Forgeyard version of each member, and which versions may run together.
func (c *Client) Versions(ctx context.Context) (cluster.Versions, error) {
	return get[cluster.Versions](ctx, c, v1("cluster", "versions"), nil)
}

// ClusterStatus returns quorum, leader, roles and findings.
func (c *Client) ClusterStatus(ctx context.Context) (health.ClusterStatus, error) {
	return get[health.ClusterStatus](ctx, c, v1("cluster", "status"), nil)
}

// Members lists the cluster's members.
func (c *Client) Members(ctx context.Context) (health.MemberList, error) {
	return get[health.MemberList](ctx, c, v1("cluster", "members"), nil)
}

// Roles lists roles and their owners.
func (c *Client) Roles(ctx context.Context) (health.RoleList, error) {
	return get[health.RoleList](ctx, c, v1("cluster", "roles"), nil)
}

// Actors returns a daemon's actors below the given path, down to the given depth. An empty path
// selects all actors, and a negative depth means no limit.
func (c *Client) Actors(ctx context.Context, path string, depth int) (cluster.Forest, error) {
	q := query("path", path)
	if depth >= 0 {
		q.Set("depth", strconv.Itoa(depth))
	}
	return get[cluster.Forest](ctx, c, v1("cluster", "actors"), q)
}

// Doctor runs every check.
func (c *Client) Doctor(ctx context.Context) (diagnosis.Report, error) {
	return get[diagnosis.Report](ctx, c, v1("cluster", "doctor"), nil)
}

// WhyRole says why a role is active or not.
func (c *Client) WhyRole(ctx context.Context, role string) (diagnosis.Why, error) {
	return get[diagnosis.Why](ctx, c, v1("cluster", "why"), query("role", role))
}

// WhatIf says what losing these nodes would do.
func (c *Client) WhatIf(ctx context.Context, lose []string) (diagnosis.WhatIf, error) {
	return get[diagnosis.WhatIf](ctx, c, v1("cluster", "whatif"), url.Values{"lose": lose})
}

// Goroutines returns a daemon's goroutines.
func (c *Client) Goroutines(ctx context.Context) (diagnosis.Goroutines, error) {
	return get[diagnosis.Goroutines](ctx, c, v1("cluster", "goroutines"), nil)
}

// HistoryFilter selects changes. Its zero fields select all.
type HistoryFilter struct {
	Subject, Role string
	Since         time.Time
	Limit         int // 0 is the daemon's default
}

// History lists changes of leaders, owners and members.
func (c *Client) History(ctx context.Context, f HistoryFilter) (diagnosis.History, error) {
	return get[diagnosis.History](ctx, c, v1("cluster", "history"),
		query("subject", f.Subject, "role", f.Role, "since", instant(f.Since), "limit", number(f.Limit)))
}

// AuditFilter selects audit entries. Its zero fields select all.
type AuditFilter struct {
	Actor, Action, Target string
	Since                 time.Time
	Before                int64 // only entries with a lower id
	Limit                 int   // 0 is the daemon's default
}

// Audit lists administrative actions, newest first.
func (c *Client) Audit(ctx context.Context, f AuditFilter) (cluster.AuditList, error) {
	q := query("actor", f.Actor, "action", f.Action, "target", f.Target, "since", instant(f.Since), "before", number(f.Before), "limit", number(f.Limit))
	return get[cluster.AuditList](ctx, c, v1("cluster", "audit"), q)
}
