// This file calls the routes of runs, queues, agents and garbage collection.

package client

import (
	"context"
	"encoding/base64"
	"net/http"

	artifact "github.com/forgeyard/forgeyard/roles/artifact/model"
	runner "github.com/forgeyard/forgeyard/roles/runner/model"
	scheduler "github.com/forgeyard/forgeyard/roles/scheduler/model"
)

// SubmitRun submits a run.
func (c *Client) SubmitRun(ctx context.Context, key string, spec runner.RunSpec) (runner.RunDocument, error) {
	return post[runner.RunDocument](ctx, c, v1("runs"), key, spec)
}

// RunFilter selects runs. Its zero fields select all.
type RunFilter struct {
	State runner.RunState
	Queue string
	Name  string // a pattern for the run's name, in which * matches any text
	Page
}

// Runs lists runs, newest first.
func (c *Client) Runs(ctx context.Context, f RunFilter) (runner.RunListDocument, error) {
	return get[runner.RunListDocument](ctx, c, v1("runs"), f.query("state", string(f.State), "queue", f.Queue, "name", f.Name))
}

// Run returns a run with its jobs and attempts.
func (c *Client) Run(ctx context.Context, id string) (runner.RunDocument, error) {
	return get[runner.RunDocument](ctx, c, v1("runs", id), nil)
}

// CancelRun cancels a run or one of its jobs.
func (c *Client) CancelRun(ctx context.Context, id string, in runner.CancelRequest) (runner.RunDocument, error) {
	return post[runner.RunDocument](ctx, c, v1("runs", id, "cancel"), "", in)
}

// RerunRun repeats a finished run, or some of its jobs, as a new run.
func (c *Client) RerunRun(ctx context.Context, key, id string, in runner.RerunRequest) (runner.RunDocument, error) {
	return post[runner.RunDocument](ctx, c, v1("runs", id, "rerun"), key, in)
}

// WhyRun says why a run's jobs wait.
func (c *Client) WhyRun(ctx context.Context, id string) (scheduler.WhyDocument, error) {
	return get[scheduler.WhyDocument](ctx, c, v1("runs", id, "why"), nil)
}

// Outputs lists the outputs of a run's jobs.
func (c *Client) Outputs(ctx context.Context, run string) (runner.ArtifactListDocument, error) {
	return get[runner.ArtifactListDocument](ctx, c, v1("runs", run, "artifacts"), nil)
}

// UploadSource uploads a source tree for use in RunSpec.Source. The content must be a zstd-compressed tar archive with the given digest.
func (c *Client) UploadSource(ctx context.Context, digest artifact.Digest, archive Content) (runner.SourceDocument, error) {
	return upload[runner.SourceDocument](ctx, c, v1("sources"), http.Header{
		"Content-Type":   {"application/x-tar+zstd"},
		"Content-Digest": {"sha-256=:" + base64.StdEncoding.EncodeToString(digest.Bytes()) + ":"},
		"Expect":         {"100-continue"}, // lets the daemon refuse before the body is sent
	}, archive)
}

// Queues counts the jobs of each queue.
func (c *Client) Queues(ctx context.Context) (scheduler.QueuesDocument, error) {
	return get[scheduler.QueuesDocument](ctx, c, v1("queues"), nil)
}

// Agents lists agents.
func (c *Client) Agents(ctx context.Context) (runner.AgentListDocument, error) {
	return get[runner.AgentListDocument](ctx, c, v1("agents"), nil)
}

// Agent returns an agent.
func (c *Client) Agent(ctx context.Context, id string) (runner.AgentDocument, error) {
	return get[runner.AgentDocument](ctx, c, v1("agents", id), nil)
}

// DrainAgent stops new jobs from being leased to an agent.
func (c *Client) DrainAgent(ctx context.Context, id string, in runner.AgentRequest) (runner.AgentDocument, error) {
	return post[runner.AgentDocument](ctx, c, v1("agents", id, "drain"), "", in)
}

// UndrainAgent ends an agent's drain.
func (c *Client) UndrainAgent(ctx context.Context, id string, in runner.AgentRequest) (runner.AgentDocument, error) {
	return post[runner.AgentDocument](ctx, c, v1("agents", id, "undrain"), "", in)
}

// QuarantineAgent quarantines an agent.
func (c *Client) QuarantineAgent(ctx context.Context, id string, in runner.AgentRequest) (runner.AgentDocument, error) {
	return post[runner.AgentDocument](ctx, c, v1("agents", id, "quarantine"), "", in)
}

// ReleaseAgent ends an agent's quarantine.
func (c *Client) ReleaseAgent(ctx context.Context, id string, in runner.AgentRequest) (runner.AgentDocument, error) {
	return post[runner.AgentDocument](ctx, c, v1("agents", id, "release"), "", in)
}

// RemoveAgent forgets an agent that is disconnected.
func (c *Client) RemoveAgent(ctx context.Context, id string, in runner.AgentRequest) (runner.AgentDocument, error) {
	return post[runner.AgentDocument](ctx, c, v1("agents", id, "remove"), "", in)
}

// SetAgentPool puts an agent into a pool.
func (c *Client) SetAgentPool(ctx context.Context, id string, in runner.PoolRequest) (runner.PoolDocument, error) {
	return post[runner.PoolDocument](ctx, c, v1("agents", id, "pool"), "", in)
}

// LastCollection returns the last garbage collection.
func (c *Client) LastCollection(ctx context.Context) (artifact.Collection, error) {
	return get[artifact.Collection](ctx, c, v1("gc"), nil)
}

// Collect deletes the blobs that are no longer referenced.
func (c *Client) Collect(ctx context.Context, in artifact.CollectRequest) (artifact.Collection, error) {
	return postOnce[artifact.Collection](ctx, c, v1("gc"), in)
}
