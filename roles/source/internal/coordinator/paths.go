// This file computes the changed paths for a build's path filters. They must include every file that
// has changed since the ref's last build or release.

package coordinator

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/source/internal/git"
	"github.com/forgeyard/forgeyard/roles/source/model"
)

// maxBases limits how many earlier commits a build is compared with to find the changed paths. Beyond the limit, every path counts as changed.
const maxBases = 12

// earlierSQL lists the commits against which a build's changed paths are computed. They come from the ref's earlier builds, back to the last one
// that had succeeded at the time of the push. Each of those builds may have created a release or may still do so, even if a force push dropped its
// commit. A build in the state "filtered" counts only if it is the oldest, because it then marks the start of a branch with no successful build.
const earlierSQL = `
SELECT DISTINCT commit FROM (
  SELECT commit, state, seq = min(seq) OVER () AS first FROM forge.builds
   WHERE (repository_id, ref) = ($1, $2) AND seq < $3
     AND seq >= (SELECT coalesce(max(seq), 0) FROM forge.builds WHERE (repository_id, ref, commit) = ($1, $2, $4) AND state = 'succeeded' AND seq < $3)) b
 WHERE first OR state <> 'filtered' LIMIT $5`

// changedPaths returns the paths that have changed since the ref's earlier builds. If there is nothing to compare with, it
// returns nil, which matches every path filter.
func (c *Coordinator) changedPaths(ctx, calls context.Context, g cluster.RoleGuard, b build, commit git.Commit) (_ *[]string, err error) {
	base := b.Since
	switch {
	case b.Pull != nil:
		if base, err = commit.MergeBase(calls, b.Pull.Target); err != nil {
			return nil, err
		}
		return commit.ChangedSince(calls, base)
	case b.Event != model.PushEvent:
		return nil, nil
	case base == "" && b.isTopic():
		// For a new topic branch, compute the changed paths from its merge base. If the branch has no commits
		// of its own, treat all paths as changed, because nothing has been built for this branch yet.
		if base, err = commit.MergeBase(calls, b.DefaultBranch); err != nil || base == commit.ID {
			return nil, err
		}
	}
	var earlier []string
	err = c.fenced(ctx, g, func(q *pgx.Batch) {
		query.Column(q, &earlier, earlierSQL, b.RepositoryID, b.Ref, b.Seq, b.Since, maxBases+1)
	})
	if err != nil || len(earlier) > maxBases {
		return nil, err
	}
	all := []string{}
	for _, other := range append([]string{base}, slices.DeleteFunc(earlier, func(id string) bool { return id == base })...) {
		paths, err := commit.ChangedSince(calls, other)
		if paths == nil {
			return nil, err
		}
		all = append(all, *paths...)
	}
	return &all, nil
}

// isTopic reports whether b builds a topic branch, meaning one that is not the default branch and has no right to
// make releases. When changed paths are computed, a topic branch may be compared with builds of the default branch.
func (b build) isTopic() bool {
	coversRef := func(r model.ReleaseRight) bool { return r.Refs.Matches(b.Ref, b.DefaultBranch) }
	return b.Ref.Branch() != b.DefaultBranch && !slices.ContainsFunc(b.Rights.Releases, coversRef)
}
