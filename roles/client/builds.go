// This file calls the routes of repositories and builds.

package client

import (
	"context"

	runner "github.com/forgeyard/forgeyard/roles/runner/model"
	source "github.com/forgeyard/forgeyard/roles/source/model"
)

// Repositories lists repositories and forges.
func (c *Client) Repositories(ctx context.Context) (source.RepositoryList, error) {
	return get[source.RepositoryList](ctx, c, v1("repositories"), nil)
}

// Repository returns a repository with its rights and schedules.
func (c *Client) Repository(ctx context.Context, name string) (source.Repository, error) {
	return get[source.Repository](ctx, c, below("repositories", name), nil)
}

// AddRepository adds a repository and installs its webhook.
func (c *Client) AddRepository(ctx context.Context, in source.AddRequest) (source.Repository, error) {
	return post[source.Repository](ctx, c, v1("repositories"), "", in)
}

// SetRepositoryRights changes a repository's rights.
func (c *Client) SetRepositoryRights(ctx context.Context, name string, in source.RightsRequest) (source.Repository, error) {
	return post[source.Repository](ctx, c, below("repositories", name), "", in)
}

// RemoveRepository removes a repository and its webhook, and cancels its builds.
func (c *Client) RemoveRepository(ctx context.Context, name string) (source.Repository, error) {
	return postOnce[source.Repository](ctx, c, v1("repository-removals"), source.RemoveRequest{Name: name})
}

// NotifyRepository tells the fleet that a repository has changed, as its forge's webhook does.
func (c *Client) NotifyRepository(ctx context.Context, name string) (source.Meta, error) {
	return post[source.Meta](ctx, c, below("repository-hooks", name), "", noFields{})
}

// BuildFilter selects builds. A zero field matches every build.
type BuildFilter struct {
	Repository string
	Ref        string // a branch, a tag, pull/N or a full ref
	State      source.State
	Number     int64
	Run        string // the id of the build's run
	Text       string // a part of the title or the author, or the beginning of the commit
	Page
}

// Builds lists builds, newest first.
func (c *Client) Builds(ctx context.Context, f BuildFilter) (source.BuildList, error) {
	return get[source.BuildList](ctx, c, v1("builds"), f.query("repository", f.Repository, "ref", f.Ref, "state", string(f.State), "number", number(f.Number),
		"run", f.Run, "text", f.Text))
}

// Build returns a build with its commit statuses.
func (c *Client) Build(ctx context.Context, id string) (source.Build, error) {
	return get[source.Build](ctx, c, v1("builds", id), nil)
}

// WhyBuild says what a build waits for, or why it ended.
func (c *Client) WhyBuild(ctx context.Context, id string) (source.Explanation, error) {
	return get[source.Explanation](ctx, c, v1("builds", id, "why"), nil)
}

// BuildChanges lists the commits between two builds of one repository, which are identified by the parameters since and id.
func (c *Client) BuildChanges(ctx context.Context, id, since string) (source.Changes, error) {
	return get[source.Changes](ctx, c, v1("builds", id, "changes"), query("since", since))
}

// WhyRef explains what happened to the last push to a ref. The optional commit is the one that the caller expects the ref to point to.
func (c *Client) WhyRef(ctx context.Context, repository, ref, commit string) (source.Explanation, error) {
	return get[source.Explanation](ctx, c, v1("refs", "why"), query("repository", repository, "ref", ref, "commit", commit))
}

// StartBuild builds the current commit of a ref.
func (c *Client) StartBuild(ctx context.Context, key string, in source.StartRequest) (source.Build, error) {
	return post[source.Build](ctx, c, v1("builds"), key, in)
}

// RerunBuild builds a finished build's commit again: all its jobs, or some.
func (c *Client) RerunBuild(ctx context.Context, key, id string, in runner.RerunRequest) (source.Build, error) {
	return post[source.Build](ctx, c, v1("builds", id, "rerun"), key, in)
}

// ApproveBuild approves a build of a pull request from a fork, so that it can run.
func (c *Client) ApproveBuild(ctx context.Context, id string) (source.Build, error) {
	return post[source.Build](ctx, c, v1("builds", id, "approve"), "", noFields{})
}

// CancelBuild cancels a build, or declines a build of a fork that waits for approval.
func (c *Client) CancelBuild(ctx context.Context, id string) (source.Build, error) {
	return c.CancelBuildBecause(ctx, id, "")
}

// CancelBuildBecause is like CancelBuild, and records a reason.
func (c *Client) CancelBuildBecause(ctx context.Context, id, reason string) (source.Build, error) {
	return post[source.Build](ctx, c, v1("builds", id, "cancel"), "", source.CancelRequest{Reason: reason})
}
