// This file ships the build of a pull request to its preview, and erases that when the pull request is closed.

package coordinator

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/source/model"
)

// previewContext names the commit status that links to the preview.
const previewContext = "forgeyard/preview"

func previewName(project string, ref model.Ref) string {
	return fmt.Sprintf("%s/pr-%d", project, ref.Pull())
}

// preview takes the next step of a build whose jobs have passed. The build ends once its preview is at rest. A preview
// that fails does not fail the build, so it never blocks a merge.
func (c *Coordinator) preview(
	ctx, calls context.Context, g cluster.RoleGuard, b build, spec model.ReleaseSpec, version string, isReleased bool,
) error {
	var isHead bool
	var began time.Time
	err := c.fenced(ctx, g, func(q *pgx.Batch) {
		query.Row(q, &began, `SELECT created_at FROM forge.builds WHERE id = $1`, b.ID)
		query.Row(q, &isHead,
			`SELECT EXISTS (SELECT FROM forge.refs WHERE (repository_id, ref, commit) = ($1, $2, $3))`,
			b.RepositoryID, b.Ref, b.Commit)
	})
	switch {
	case err != nil:
		return err
	case !isHead:
		return &ending{model.Succeeded, "its pull request has a newer commit, or is closed"}
	case b.Rights.Previews != spec.Project:
		return &ending{model.Succeeded, "the repository has lost its right to previews"}
	}
	calls, name := b.repository().as(calls), previewName(spec.Project, b.Ref)
	if !isReleased {
		if err := c.Others.CreateRelease(calls, g, spec.Project, version, b.Run, spec.Files); err != nil {
			return c.failPreview(ctx, g, b, err)
		}
		c.At(Released)
		return c.write(ctx, g, func(q *pgx.Batch) {
			made := []model.Release{{Project: spec.Project, Version: version}}
			q.Queue(`UPDATE forge.builds SET releases = $2 WHERE id = $1`, b.ID, made)
			c.queueStatuses(q, b, b.previewStatus(model.StatusPending, "starting "+name))
		})
	}
	request := service.PreviewRequest{Version: version, Commit: b.Commit, Began: began, Once: true}
	p, err := c.Others.ShipPreview(calls, g, name, request)
	switch {
	case errors.Is(err, service.ErrState), err == nil && !p.IsAtRest():
		if reason := "waiting for the preview " + name; reason != b.Reason {
			return c.fenced(ctx, g, func(q *pgx.Batch) { queueState(q, b, model.Releasing, reason) })
		}
		return nil
	case err != nil:
		return c.failPreview(ctx, g, b, err)
	case p.Failure != "":
		return c.failPreview(ctx, g, b, service.ErrPreview.Because("%s", p.Failure))
	}
	ready := b.previewStatus(model.StatusSuccess, name+" is ready at "+p.Address)
	ready.Link = p.Address
	return c.endPreview(ctx, g, b, ready, func(q *pgx.Batch) {
		made := []model.Release{{Project: spec.Project, Version: version, Preview: p.Address}}
		q.Queue(`UPDATE forge.builds SET releases = $2, warnings = warnings || $3::text[] WHERE id = $1`,
			b.ID, made, storable(p.Warnings))
	})
}

func (b build) previewStatus(state model.StatusState, text string) status {
	s := b.summary(state, text)
	s.Context = previewContext
	return s
}

// failPreview reports a refusal. It returns an error that may pass, so that the step is repeated.
func (c *Coordinator) failPreview(ctx context.Context, g cluster.RoleGuard, b build, err error) error {
	refusal, isFinal := errors.AsType[*ending](endIfPermanent(err, model.Succeeded, "the preview has failed"))
	if !isFinal {
		return err
	}
	fault, _ := errors.AsType[*access.Fault](err)
	return c.endPreview(ctx, g, b, b.previewStatus(model.StatusFailure, fault.Message), func(q *pgx.Batch) {
		q.Queue(`UPDATE forge.builds SET warnings = warnings || $2::text[] WHERE id = $1`,
			b.ID, storable([]string{refusal.reason}))
	})
}

func (c *Coordinator) endPreview(
	ctx context.Context, g cluster.RoleGuard, b build, s status, record func(*pgx.Batch),
) error {
	err := c.write(ctx, g, func(q *pgx.Batch) {
		record(q)
		c.queueStatuses(q, b, s)
		queueState(q, b, model.Succeeded, "")
	})
	if err == nil {
		c.metrics.builds.WithLabelValues(string(model.Succeeded)).Inc()
	}
	return err
}

// erasePreviews runs before the refs are forgotten, so a failure is followed by another attempt. The erasure also
// refuses the builds that are still under way.
func (s *comparison) erasePreviews(ctx context.Context, closed []model.Ref) error {
	for _, ref := range closed {
		if pull := s.stored[ref].Pull; s.Previews == "" || ref.Pull() == 0 || pull == nil || pull.Fork {
			continue
		}
		err := s.Others.ErasePreview(s.repository.as(ctx), s.guard, previewName(s.Previews, ref))
		if err != nil && !errors.Is(err, service.ErrPreview) && !errors.Is(err, service.ErrInvalid) {
			return err
		}
	}
	return nil
}
