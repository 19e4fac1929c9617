// This file reports the promotions and rollouts of a build's releases, and where the forge shows the build's commit.

package api

import (
	"cmp"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/internal/outcome"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/source/model"
)

// delivery describes the progress of a build's release towards one environment of its project.
type delivery struct {
	Facts outcome.Facts
	// These fields describe the release's promotion to the channel that the environment follows. State is "" if there is no such promotion.
	State, Reason, CancelledBy string
	Gate                       *outcome.Gate
	Followed                   bool // whether the environment has processed its channel's latest promotion
}

func deliveriesSQL() string {
	return `
SELECT DISTINCT ON (e.name) ` + outcome.FactsSQL("e.name", "made->>'version'") + `,
       coalesce(p.state, ''), coalesce(p.reason, ''), coalesce(p.cancelled_by, ''),
       CASE WHEN p.state = 'Pending' THEN ` + outcome.GateSQL + ` END, coalesce(e.followed = c.name || ':' || c.seq, false)
  FROM forge.builds b CROSS JOIN jsonb_array_elements(b.releases) made
  JOIN forge.environments e ON split_part(e.name, '/', 1) = made->>'project' AND NOT e.deleted
  LEFT JOIN forge.channels c ON c.project = made->>'project' AND c.project || '/' || c.name = e.settings->>'follow' AND c.name = made->>'channel'
  LEFT JOIN LATERAL (SELECT * FROM forge.promotions p WHERE (p.project, p.version, p.channel) = (c.project, made->>'version', c.name)
    ORDER BY ordinal DESC LIMIT 1) p ON true
 WHERE b.id = $1 AND made->>'version' <> '' ORDER BY e.name, p.id IS NULL`
}

// rolloutsOf lists the rollouts of a build's releases. It includes the rollouts that are expected because an
// environment follows the release's channel. No rollout is expected if the promotion failed or was cancelled.
func rolloutsOf(deliveries []delivery) (list []model.Rollout) {
	for _, d := range deliveries {
		r := model.Rollout{Outcome: d.Facts.Outcome().Outcome, Version: d.Facts.Version}
		if r.Fate == service.FateNone {
			if d.State == "" {
				continue
			}
			r.Expected, r.Reason = d.prospect()
		}
		list = append(list, r)
	}
	return list
}

// prospect reports whether a rollout of this release to the environment is still expected, and what is blocking it.
func (d delivery) prospect() (expected bool, reason string) {
	switch v := d.Gate.Decide(); {
	case d.State == "Failed":
		return false, "its promotion has failed: " + d.Reason
	case d.State == "Cancelled":
		return false, "its promotion was cancelled by " + cmp.Or(access.Person(d.CancelledBy), "somebody")
	case d.State == "Pending" && v.State == outcome.Shut:
		return true, v.Why
	case d.State == "Pending":
		return true, "its promotion waits for " + cmp.Or(v.Why, "approval")
	case d.Facts.Stopped:
		return d.State != "Published", "the environment is stopped"
	}
	return d.State != "Published" || !d.Followed, ""
}

// link adds the forge's URLs for a build's commit and pull request.
func (a API) link(b *model.Build, forge string) {
	if f := a.Forges[forge]; f != nil {
		b.CommitURL, b.PullRequestURL = f.Pages(b.Repository, b.Commit, b.Ref.Pull())
	}
}
