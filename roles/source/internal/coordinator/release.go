// This file lets a successful build create its releases and request their promotions, in the order of the pushes to its ref.

package coordinator

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/source/model"
)

var errChannelBusy = errors.New("another promotion of the channel is in flight")

// release creates the next release in the build's plan, which is the first one not yet recorded in the build's row.
func (c *Coordinator) release(ctx, calls context.Context, g cluster.RoleGuard, b build) error {
	plan, made, err := c.storedPlan(ctx, g, b)
	if err != nil {
		return err
	}
	// Check the plan's releases again, because an older Forgeyard version may have stored a plan in which they conflict.
	if err := model.CheckReleases(plan.Releases); err != nil {
		return &ending{model.Failed, "release: " + err.Error()}
	}
	version := cmp.Or(plan.Version, b.Ref.Version(b.Number, b.Commit))
	if plan.Preview != nil {
		return c.preview(ctx, calls, g, b, *plan.Preview, version+service.PreviewSuffix, len(made) > 0)
	}
	for i := len(made); i < len(plan.Releases); i++ {
		err := c.releaseOne(ctx, calls, g, b, plan.Releases[i], version, fmt.Sprintf("%s:%d", b.key(), i))
		if errors.Is(err, errChannelBusy) {
			return c.awaitChannel(ctx, g, b, plan.Releases[i])
		} else if err != nil {
			return endIfPermanent(err, model.Failed, "the release of "+plan.Releases[i].Project+" failed")
		}
	}
	return c.finish(ctx, g, b, ending{state: model.Succeeded}, nil)
}

// awaitChannel records that the channel is busy. That is not an error, so there is no backoff, and the build continues
// as soon as the channel is free.
func (c *Coordinator) awaitChannel(ctx context.Context, g cluster.RoleGuard, b build, spec model.ReleaseSpec) error {
	reason := fmt.Sprintf("another promotion of the channel %s/%s is in flight", spec.Project, spec.Promote)
	if b.Reason == reason {
		return nil
	}
	return c.fenced(ctx, g, func(q *pgx.Batch) { queueState(q, b, model.Releasing, reason) })
}

// replaceableSQL lists the promotions that the repository's older builds have requested for the channel.
const replaceableSQL = `
SELECT promotion_id FROM forge.promoted_refs
 WHERE (project, channel, repository) = ($1, $2, $3) AND (ref = $4 OR tag_rank <= nullif($5, '') OR build < $6) ORDER BY build DESC LIMIT 16`

// unrankSQL lets versions lower than a previously promoted Git tag be promoted again, by clearing the tag's
// stored sort key (its rank). It applies only if the tag was deleted, or its promotion was rejected or cancelled.
const unrankSQL = `
UPDATE forge.promoted_refs m SET tag_rank = NULL WHERE (project, channel, repository) = ($1, $2, $3) AND tag_rank IS NOT NULL
   AND (NOT EXISTS (SELECT FROM forge.refs f WHERE (f.repository_id, f.ref) = ($4, m.ref))
        OR EXISTS (SELECT FROM forge.promotions p WHERE p.id = m.promotion_id AND p.state = 'Cancelled'))`

// markSQL records the latest push of a ref that was promoted to a channel. It fails if a newer push has already
// been promoted. It runs in the promotion's transaction, so the outdated promotion is then rolled back.
const markSQL = `
INSERT INTO forge.promoted_refs (project, channel, repository, ref, seq, tag_rank, build, promotion_id) VALUES ($1, $2, $3, $4, $5, nullif($6, ''), $7, $8)
ON CONFLICT (project, channel, repository, ref) DO UPDATE
  SET seq = excluded.seq, tag_rank = excluded.tag_rank, build = excluded.build, promotion_id = excluded.promotion_id`

func (c *Coordinator) releaseOne(ctx, calls context.Context, g cluster.RoleGuard, b build, spec model.ReleaseSpec, version, key string) error {
	made := model.Release{Project: spec.Project, Version: version, Channel: spec.Promote}
	record := func(q *pgx.Batch) {
		q.Queue(`UPDATE forge.builds SET releases = releases || $2, reason = '' WHERE id = $1`, b.ID, []model.Release{made})
		if made.Note != "" {
			q.Queue(`UPDATE forge.builds SET warnings = warnings || $2::text[] WHERE id = $1`, b.ID, storable([]string{notShipped(b, made)}))
		}
	}
	if !b.Rights.MayRelease(b.Ref, b.DefaultBranch, spec.Project, spec.Promote) { // The right to release was withdrawn while the build ran.
		made.Version, made.Note = "", spec.NoRight(b.Ref)
		return c.write(ctx, g, record)
	}
	calls = b.repository().as(calls)
	if err := c.Others.CreateRelease(calls, g, spec.Project, made.Version, b.Run, spec.Files); versionIsTaken(err) && b.Ref.Tag() != "" {
		return &ending{model.Failed, fmt.Sprintf("the tag %s was released before, as %s %s, and a version never changes; push a new tag",
			b.Ref.Tag(), spec.Project, version)}
	} else if err != nil {
		return err
	}
	c.At(Released)
	if spec.Promote == "" {
		return c.write(ctx, g, record)
	}
	var overtaking *int64
	var replaces []string
	rank := b.Ref.TagRank()
	err := c.fenced(ctx, g, func(q *pgx.Batch) {
		q.Queue(unrankSQL, spec.Project, spec.Promote, b.Name, b.RepositoryID)
		query.Row(q, &overtaking, `SELECT forge.overtaking_build($1, $2, $3, $4, $5, nullif($6, ''))`, spec.Project, spec.Promote, b.Name, b.Ref, b.Seq, rank)
		query.Column(q, &replaces, replaceableSQL, spec.Project, spec.Promote, b.Name, b.Ref, rank, b.Number)
	})
	if err != nil {
		return err
	}
	if overtaking != nil {
		made.Note = fmt.Sprintf("not promoted: build %d, of a later push or a higher tag, came first", *overtaking)
		return c.write(ctx, g, record)
	}
	id, queuePromotion, err := c.Others.PreparePromotion(calls, g, spec.Project, spec.Promote, made.Version, key, replaces)
	if err != nil {
		return err
	}
	if queuePromotion == nil {
		return errChannelBusy
	}
	c.At(Admitted)
	made.Promotion = id
	err = c.write(ctx, g, func(q *pgx.Batch) {
		queuePromotion(q)
		q.Queue(markSQL, spec.Project, spec.Promote, b.Name, b.Ref, b.Seq, rank, b.Number, id)
		record(q)
	})
	switch query.State(err) {
	case "FY501", "FY502", query.UniqueViolation: // Another promotion was stored first. The next attempt takes it into account.
		return errChannelBusy
	}
	if err == nil {
		c.Bus.Notify(events.Promotions)
	}
	return err
}

// versionIsTaken reports whether err means that a release with that version already exists. It matches
// error codes as strings, because this package may not import the release role, which defines the errors.
func versionIsTaken(err error) bool {
	var fault *access.Fault
	return errors.As(err, &fault) && (fault.Code == "FY-REL-003" || fault.Code == "FY-REL-015")
}

// notShipped returns the warning for a successful build whose release was not promoted to its channel.
func notShipped(b build, made model.Release) string {
	if made.Version == "" {
		return made.Note
	}
	text := fmt.Sprintf("%s %s was %s. To promote it all the same: forgeyard release promote %[1]s %[2]s --to %[4]s",
		made.Project, made.Version, made.Note, made.Channel)
	if b.Ref.Tag() != "" {
		text += ". If the higher tag is a mistake, delete it, and later tags are promoted again"
	}
	return text
}

// versionMovedTag chooses the release version for a movable Git tag without a version number, such as "nightly". The
// version is the tag's name, unless a release already has it. In that case the version is formed as for a branch.
func (c *Coordinator) versionMovedTag(ctx context.Context, g cluster.RoleGuard, b build, plan *model.Plan) error {
	if b.Ref.Tag() == "" || b.Ref.TagRank() != "" || len(plan.Releases) == 0 {
		return nil
	}
	var projects []string
	for _, r := range plan.Releases {
		projects = append(projects, r.Project)
	}
	var taken bool
	err := c.fenced(ctx, g, func(q *pgx.Batch) {
		query.Row(q, &taken, `SELECT EXISTS (SELECT FROM forge.releases WHERE project = ANY ($1) AND version = $2)`,
			projects, b.Ref.Version(b.Number, b.Commit))
	})
	if taken {
		plan.Version = model.BranchRef(b.Ref.Tag()).Version(b.Number, b.Commit)
		for _, j := range plan.Run.Jobs {
			j.Env["FORGEYARD_VERSION"] = plan.Version
		}
	}
	return err
}
