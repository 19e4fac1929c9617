// This file calls the routes of deployments, hooks and migrations.

package client

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"net/http"

	deploy "github.com/forgeyard/forgeyard/roles/deploy/model"
	migration "github.com/forgeyard/forgeyard/roles/migration/model"
)

func bundleHeader(key string) http.Header {
	return http.Header{"Content-Type": {octetStream}, IdempotencyHeader: {cmp.Or(key, rand.Text())}}
}

// PlanDeployment checks a bundle against the fleet and changes nothing.
func (c *Client) PlanDeployment(ctx context.Context, bundle []byte) (deploy.PlanDocument, error) {
	return upload[deploy.PlanDocument](ctx, c, v1("deploy", "plan"), bundleHeader(""), bytes.NewReader(bundle))
}

// Deploy deploys a bundle.
func (c *Client) Deploy(ctx context.Context, key string, bundle []byte) (deploy.TargetDocument, error) {
	return upload[deploy.TargetDocument](ctx, c, v1("deployments"), bundleHeader(key), bytes.NewReader(bundle))
}

// UploadImage stores a daemon image for a rolling deployment.
func (c *Client) UploadImage(ctx context.Context, image Content) (deploy.ImageDocument, error) {
	return upload[deploy.ImageDocument](ctx, c, v1("deploy", "images"), http.Header{"Content-Type": {octetStream}}, image)
}

// Deployments lists deployments, newest first.
func (c *Client) Deployments(ctx context.Context, p Page) (deploy.ListDocument, error) {
	return get[deploy.ListDocument](ctx, c, v1("deployments"), p.query())
}

// Deployment returns a deployment with its receipt.
func (c *Client) Deployment(ctx context.Context, id string) (deploy.TargetDocument, error) {
	return get[deploy.TargetDocument](ctx, c, v1("deployments", id), nil)
}

// AbortDeployment aborts a deployment.
func (c *Client) AbortDeployment(ctx context.Context, id string) (deploy.TargetDocument, error) {
	return post[deploy.TargetDocument](ctx, c, v1("deployments", id, "abort"), "", noFields{})
}

// PauseDeployment pauses a rolling deployment before its next node.
func (c *Client) PauseDeployment(ctx context.Context, id string) (deploy.TargetDocument, error) {
	return post[deploy.TargetDocument](ctx, c, v1("deployments", id, "pause"), "", noFields{})
}

// ResumeDeployment continues a rolling deployment.
func (c *Client) ResumeDeployment(ctx context.Context, id string) (deploy.TargetDocument, error) {
	return post[deploy.TargetDocument](ctx, c, v1("deployments", id, "resume"), "", noFields{})
}

// DeployStatus says what is live, and each node's revision.
func (c *Client) DeployStatus(ctx context.Context) (deploy.StatusDocument, error) {
	return get[deploy.StatusDocument](ctx, c, v1("deploy", "status"), nil)
}

// LiveManifest returns the manifest of what is live.
func (c *Client) LiveManifest(ctx context.Context) (deploy.Manifest, error) {
	return get[deploy.Manifest](ctx, c, v1("deploy", "manifest"), nil)
}

// RollBackDeployment deploys the previous revision.
func (c *Client) RollBackDeployment(ctx context.Context, key string, in deploy.RollbackRequest) (deploy.TargetDocument, error) {
	return post[deploy.TargetDocument](ctx, c, v1("deploy", "rollback"), key, in)
}

// ForceRollback makes the previous revision live without preconditions.
func (c *Client) ForceRollback(ctx context.Context, key string, in deploy.RollbackRequest) (deploy.TargetDocument, error) {
	return post[deploy.TargetDocument](ctx, c, v1("deploy", "force-rollback"), key, in)
}

// Documentation lists the pages of the deployed documentation.
func (c *Client) Documentation(ctx context.Context) (deploy.DocsDocument, error) {
	return get[deploy.DocsDocument](ctx, c, below("docs", ""), nil)
}

// DocumentationPage returns a page of the deployed documentation.
func (c *Client) DocumentationPage(ctx context.Context, page string) (Text, error) {
	return get[Text](ctx, c, below("docs", page), nil)
}

// CallHook calls a hook module.
func (c *Client) CallHook(ctx context.Context, name string, payload json.RawMessage) (deploy.HookResult, error) {
	return postOnce[deploy.HookResult](ctx, c, v1("hooks", name), payload)
}

// Migrations returns schema versions, backfills and contract steps.
func (c *Client) Migrations(ctx context.Context) (migration.Status, error) {
	return get[migration.Status](ctx, c, v1("migrations"), nil)
}

// MigrateUp requests the unfinished migration steps.
func (c *Client) MigrateUp(ctx context.Context) (migration.Status, error) {
	return post[migration.Status](ctx, c, v1("migrations", "up"), "", noFields{})
}
