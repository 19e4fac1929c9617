// Package guarded wraps all calls from the SourceCoordinator to other subsystems. Those subsystems also serve API
// clients, so most of their methods require no fence. Here, every method that writes takes the role's guard, which
// makes an unfenced write a compile error.
package guarded

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// ReleaseAPI is the interface through which builds create and promote releases. Its methods act on behalf of the caller identified in ctx.
type ReleaseAPI interface {
	// Create creates a release from a run's outputs, each given as JOB/NAME, under the fence of g. It does nothing if
	// the release was already created from that run.
	Create(ctx context.Context, g cluster.RoleGuard, project, version, run string, outputs []string) error
	// Prepare runs the admission checks for a new promotion. It returns the promotion's ID, and a function `queue` that
	// adds the SQL for storing it to a batch. Normally, queue is nil if the channel already has a promotion in progress.
	// The exception is a promotion that awaits approval and is listed in `replaces`: the SQL cancels that one first.
	Prepare(ctx context.Context, project, channel, version, key string, replaces []string) (id string, queue func(*pgx.Batch), err error)
	// EnsureChannel creates a channel without publishers and approvals, unless it exists.
	EnsureChannel(ctx context.Context, project, channel string) error
}

// PreviewAPI is the interface through which builds ship and erase previews, on behalf of the caller in ctx.
type PreviewAPI interface {
	ShipPreview(ctx context.Context, fence store.Fence, name string, in service.PreviewRequest) (service.Preview, error)
	ErasePreview(ctx context.Context, fence store.Fence, name string, in service.PreviewDeletion) error
}

// Subsystems gives fenced access to runs and releases. A write fails with cluster.ErrFenced if the guard's epoch is no longer current.
type Subsystems struct {
	runs     *runner.API
	releases ReleaseAPI
	previews PreviewAPI
}

// New returns a Subsystems that wraps the APIs for runs, releases and previews. The last may be nil.
func New(runs *runner.API, releases ReleaseAPI, previews PreviewAPI) Subsystems {
	return Subsystems{runs: runs, releases: releases, previews: previews}
}

// SubmitRun calls runner.API.SubmitFenced.
func (s Subsystems) SubmitRun(
	ctx context.Context, g cluster.RoleGuard, spec model.RunSpec, key string, c model.Confinement, rerun model.Rerun, p model.Protection,
) (id string, err error) {
	return s.runs.SubmitFenced(ctx, g, spec, key, c, rerun, p)
}

// CancelRun cancels all jobs of a run through runner.API.CancelFenced.
func (s Subsystems) CancelRun(ctx context.Context, g cluster.RoleGuard, run, reason string) (marked int, err error) {
	return s.runs.CancelFenced(ctx, g, run, reason)
}

// ExposedJobs calls runner.API.ExposedJobs. It needs no fence, because it only reads.
func (s Subsystems) ExposedJobs(ctx context.Context, run string, released []string) ([]string, error) {
	return s.runs.ExposedJobs(ctx, run, released)
}

// CreateRelease creates a release under the role's fence.
func (s Subsystems) CreateRelease(ctx context.Context, g cluster.RoleGuard, project, version, run string, outputs []string) error {
	return s.releases.Create(ctx, g, project, version, run, outputs)
}

// PreparePromotion calls ReleaseAPI.Prepare. The release subsystem writes nothing in that call, but the context
// carries the guard in case an embedder's implementation does.
func (s Subsystems) PreparePromotion(
	ctx context.Context, g cluster.RoleGuard, project, channel, version, key string, replaces []string,
) (id string, queue func(*pgx.Batch), err error) {
	return s.releases.Prepare(store.WithGuard(ctx, g), project, channel, version, key, replaces)
}

var errNoPreviews = service.ErrPreview.Because("this daemon runs no services")

// ShipPreview ships a version to a preview under the role's fence.
func (s Subsystems) ShipPreview(
	ctx context.Context, g cluster.RoleGuard, name string, in service.PreviewRequest,
) (service.Preview, error) {
	if s.previews == nil {
		return service.Preview{}, errNoPreviews
	}
	return s.previews.ShipPreview(ctx, store.FenceOf(g), name, in)
}

// ErasePreview begins to erase a preview under the role's fence.
func (s Subsystems) ErasePreview(ctx context.Context, g cluster.RoleGuard, name string) error {
	if s.previews == nil {
		return errNoPreviews
	}
	return s.previews.ErasePreview(ctx, store.FenceOf(g), name, service.PreviewDeletion{})
}
