// This file chooses the release to which a channel is rolled back.

package api

import (
	"cmp"
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/release/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// halfPublishedSQL reports whether a publisher may point to the release of a promotion that has failed since $3.
const halfPublishedSQL = `
SELECT EXISTS (SELECT FROM forge.promotions p JOIN forge.publications x ON x.promotion_id = p.id
  WHERE (p.project, p.channel, p.state) = ($1, $2, 'Failed') AND p.seq > $3 AND x.state IN ('Published', 'Unknown'))`

// earlierSQL selects the channel's last releases other than $3 that still exist, newest first.
const earlierSQL = `
SELECT version FROM (
  SELECT p.version, p.seq FROM forge.promotions p
   WHERE (p.project, p.channel, p.state) = ($1, $2, 'Published') AND p.version <> $3
     AND (SELECT r.deleted_at IS NULL FROM forge.releases r WHERE (r.project, r.version) = (p.project, p.version))
   ORDER BY p.seq DESC LIMIT 30) latest
 GROUP BY version ORDER BY max(seq) DESC`

// rollbackTarget returns the channel's last release that has run well in the environments which follow it, or else the
// last one that has not failed there, or "". After a promotion that has failed halfway, it returns the current release.
func (a api) rollbackTarget(ctx context.Context, c model.Channel) (untried string, _ error) {
	var isHalfPublished bool
	var earlier []string
	err := a.DB.Batch(ctx, func(b *pgx.Batch) {
		query.Row(b, &isHalfPublished, halfPublishedSQL, c.Project, c.Name, c.Seq)
		query.Column(b, &earlier, earlierSQL, c.Project, c.Name, c.Version)
	})
	if err != nil || isHalfPublished {
		return c.Version, err
	}
	for _, version := range earlier {
		outcomes, err := a.outcomes(ctx, c.Project, version)
		if err != nil {
			return "", err
		}
		switch judgeInFollowers(outcomes, c.Project+"/"+c.Name) {
		case ranWell:
			return version, nil
		case neverRan:
			untried = cmp.Or(untried, version)
		}
	}
	return untried, nil
}

// record is how a release has fared in the environments that follow a channel. A higher value overrides a lower one.
type record int

const (
	neverRan record = iota
	ranWell
	failed
)

// judgeInFollowers returns ranWell for a channel that no environment follows.
func judgeInFollowers(outcomes []service.Outcome, channel string) record {
	judged, isFollowed := neverRan, false
	for _, o := range outcomes {
		if o.Follows != channel {
			continue
		}
		isFollowed = true
		switch {
		case o.Undone, o.Fate.Bad() && o.Fate != service.FateLagging: // A host that lags is not the release's fault.
			judged = failed
		case o.Fate != service.FateNone && o.Fate != service.FateSkipped:
			judged = max(judged, ranWell)
		}
	}
	if !isFollowed {
		return ranWell
	}
	return judged
}
