// What has become of a build's releases: their promotions and rollouts, and where the forge shows its commit.

package api

import (
	"github.com/forgeyard/forgeyard/roles/source/model"
)

// deliveriesSQL selects the rollouts of a build's releases, and those that are still to come because an environment
// follows the channel. A promotion that has failed or was cancelled keeps its release from that environment.
const deliveriesSQL = `
SELECT DISTINCT ON (o.environment) to_jsonb(o) || jsonb_build_object('version', made->>'version') || CASE WHEN o.outcome <> 'none' THEN '{}' ELSE jsonb_build_object(
         'expected', p.state NOT IN ('Failed', 'Cancelled') AND (p.state <> 'Published' OR e.followed <> c.name || ':' || c.seq AND NOT stopped),
         'reason', CASE WHEN p.state = 'Pending' THEN coalesce((SELECT CASE WHEN shut THEN why ELSE 'its promotion waits for ' || why END
                                                                   FROM forge.gate_of(p.project, p.channel, p.action, p.version)), 'its promotion waits for approval')
                        WHEN p.state = 'Failed' THEN 'its promotion has failed: ' || p.reason
                        WHEN p.state = 'Cancelled' THEN 'its promotion was cancelled by ' || coalesce(p.cancelled_by, 'somebody')
                        WHEN stopped THEN 'the environment is stopped' ELSE '' END) END
  FROM forge.builds b CROSS JOIN jsonb_array_elements(b.releases) made CROSS JOIN forge.version_outcomes(made->>'project', made->>'version') o
  JOIN forge.environments e ON e.name = o.environment
  CROSS JOIN LATERAL (SELECT EXISTS (SELECT FROM forge.rollouts r WHERE r.id = e.live AND r.action = 'stop' AND r.ordinal > e.since) AS stopped) s
  LEFT JOIN forge.channels c ON c.project = made->>'project' AND c.project || '/' || c.name = o.follows AND c.name = made->>'channel'
  LEFT JOIN LATERAL (SELECT * FROM forge.promotions p WHERE (p.project, p.version, p.channel) = (c.project, made->>'version', c.name) ORDER BY ordinal DESC LIMIT 1) p ON true
 WHERE b.id = $1 AND (o.outcome <> 'none' OR p.id IS NOT NULL) ORDER BY o.environment`

// link adds the pages of a build's commit and pull request at its forge.
func (a API) link(b *model.Build, forge string) {
	if f := a.Forges[forge]; f != nil {
		b.CommitURL, b.PullRequestURL = f.Pages(b.Repository, b.Commit, b.Ref.Pull())
	}
}
