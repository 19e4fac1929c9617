// This file stores a build's source tree. A small tree is stored whole. A large one is stored as the changes to a base,
// which is an earlier packed tree of the repository.

package coordinator

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/artifact"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/internal/sourcebase"
	"github.com/forgeyard/forgeyard/roles/source/internal/forge"
	"github.com/forgeyard/forgeyard/roles/source/internal/git"
	"github.com/forgeyard/forgeyard/roles/source/model"
)

const (
	leastBase = 256 << 10 // the uncompressed size in bytes below which a tree is stored whole, because a base would save nothing
	// maxChanges is the maximum stored size, in bytes, of a commit's changes relative to a base. A whole source tree has the same limit.
	maxChanges = 1 << 30
)

// storedBase is a row of forge.source_bases.
type storedBase struct {
	ID              int64
	Digest, Listing []byte
	Spent           int64
}

// baseSQL selects the repository's newest base archive. It returns no row if the archive includes a submodule
// that this build may not read. The agent would get that submodule, because it downloads the whole archive.
const baseSQL = `
SELECT id, digest, listing, spent FROM (SELECT * FROM forge.source_bases WHERE repository_id = $1 ORDER BY id DESC LIMIT 1) newest
 WHERE NOT damaged AND submodules <@ $2`

// pack stores the commit's tree in the artifact store.
func (c *Coordinator) pack(
	ctx, calls context.Context, g cluster.RoleGuard, b build, f *forge.Forge, commit git.Commit, plan model.Plan,
) (source artifactmodel.Digest, warnings []string, err error) {
	submodules := slices.DeleteFunc(append([]string{}, plan.Submodules...), func(name string) bool { return !slices.Contains(b.Rights.Submodules, name) })
	row, base, err := c.findBase(ctx, calls, g, b, submodules)
	if err != nil {
		return source, nil, err
	}
	tree, err := commit.Tree(calls,
		git.PackOptions{Repository: b.Name, Limits: c.Sources.Limits, History: plan.Git, Submodule: c.submoduleFetcher(b, f, submodules)}, base)
	if err != nil {
		return source, nil, err
	}
	// Each build stores its differences from the base. Pack a new base once those differences add up to the size of the
	// whole source tree. That keeps total storage within a small factor of the optimum, for any sequence of commits.
	whole, changed := tree.Cost(nil), tree.Cost(base)
	worn := row.Spent+changed >= whole
	switch {
	case whole < leastBase || b.Pull != nil && changed > whole/2:
		source, err = c.putWhole(calls, func(w io.Writer) error { return tree.Pack(calls, nil, w) })
		return source, tree.Warnings(), err
	case b.Pull != nil:
		// A base should contain only merged code, so a pull request never creates one. Report no changes, so
		// that the pull request cannot cause the current base to be replaced either.
		changed = 0
	case worn:
		if row, base, err = c.putBase(calls, tree); err != nil {
			return source, nil, err
		}
		changed = 0
	}
	if source, err = c.put(calls, func(w io.Writer) error { return tree.Pack(calls, base, w) }); err != nil {
		return source, nil, err
	}
	return source, tree.Warnings(), c.fenced(ctx, g, func(q *pgx.Batch) {
		if row.ID == 0 {
			q.Queue(`WITH base AS (INSERT INTO forge.source_bases (repository_id, digest, listing, submodules)
				VALUES ($2, $3, $4, $5) RETURNING id)`+changesSQL,
				source.Bytes(), b.RepositoryID, row.Digest, row.Listing, tree.Submodules)
			return
		}
		// The insert fails if the base (the packed source tree) has expired and been deleted meanwhile. The retry then packs a new base.
		q.Queue(`WITH base AS (UPDATE forge.source_bases SET spent = spent + $3 WHERE id = $2 RETURNING id)`+changesSQL, source.Bytes(), row.ID, changed)
	})
}

// changesSQL records a source archive that holds only the differences from a base. The row may already exist, because a tag and a branch
// at the same commit share it. In that case the row keeps its reference to the assembled full archive, which a job may be downloading.
const changesSQL = `
INSERT INTO forge.source_changes (digest, base_id) VALUES ($1, (SELECT id FROM base))
ON CONFLICT (digest) DO UPDATE SET base_id = excluded.base_id, needed_at = excluded.needed_at`

// findBase returns the repository's current base archive, or nil if there is none or the artifact store has lost it.
func (c *Coordinator) findBase(ctx, calls context.Context, g cluster.RoleGuard, b build, submodules []string) (storedBase, *git.Base, error) {
	var rows []storedBase
	if err := c.fenced(ctx, g, func(q *pgx.Batch) { query.Structs(q, &rows, baseSQL, b.RepositoryID, submodules) }); err != nil || len(rows) == 0 {
		return storedBase{}, nil, err
	}
	base, err := c.readBase(calls, rows[0])
	if err == nil {
		return rows[0], base, nil
	}
	if artifact.Retryable(err) || calls.Err() != nil {
		return storedBase{}, nil, err
	}
	c.Logger.Warn("a repository's stored base source tree cannot be read, so the build continues without it", "repository", b.Name, "err", err)
	return storedBase{}, nil, nil
}

func (c *Coordinator) readBase(ctx context.Context, row storedBase) (*git.Base, error) {
	if _, err := c.Sources.Store.Stat(ctx, artifactmodel.Digest(row.Digest)); err != nil {
		return nil, err
	}
	listing, _, err := c.Sources.Store.Get(ctx, artifactmodel.Digest(row.Listing))
	if err != nil {
		return nil, err
	}
	defer listing.Close()
	return git.ReadBase(artifactmodel.Digest(row.Digest), listing)
}

// putBase uploads a source tree and its file list to the artifact store as a new base. It returns a database row for the base, which has no id yet.
func (c *Coordinator) putBase(ctx context.Context, tree *git.Tree) (storedBase, *git.Base, error) {
	digest, err := c.putWhole(ctx, func(w io.Writer) error { return tree.PackBase(ctx, w) })
	if err != nil {
		return storedBase{}, nil, err
	}
	listing, err := c.put(ctx, tree.WriteListing)
	return storedBase{Digest: digest.Bytes(), Listing: listing.Bytes()}, tree.AsBase(digest), err
}

// putWhole stores the archive of a complete source tree, and returns its digest. It rejects an archive that an agent would refuse to unpack.
func (c *Coordinator) putWhole(ctx context.Context, write func(io.Writer) error) (artifactmodel.Digest, error) {
	var source artifact.Source
	err := sourcebase.Pipe(write, func(r io.Reader) (err error) {
		source, err = c.Sources.Put(ctx, r, artifactmodel.Digest{})
		return err
	})
	return source.Digest, err
}

func (c *Coordinator) put(ctx context.Context, write func(io.Writer) error) (artifactmodel.Digest, error) {
	var blob artifact.Blob
	err := sourcebase.Pipe(write, func(r io.Reader) (err error) {
		blob, err = c.Sources.Store.Put(ctx, r, artifact.Want{Limit: maxChanges})
		return err
	})
	return blob.Digest, err
}

func (c *Coordinator) submoduleFetcher(b build, f *forge.Forge, allowed []string) func(
	ctx context.Context, parent, url, id string,
) (string, git.Commit, error) {
	return func(ctx context.Context, parent, url, id string) (string, git.Commit, error) {
		name := f.SubmoduleName(parent, url)
		if !slices.Contains(allowed, name) {
			return "", git.Commit{}, nil
		}
		remote, err := c.remoteOf(ctx, f, name)
		// The submodule may be another owner's public repository, where the GitHub App is not installed. Try to fetch it anonymously.
		if forge.NotFound(err) {
			remote, err = f.Anonymous(name), nil
		}
		var sub git.Commit
		if err == nil {
			sub, err = c.Git.Mirror(b.RepositoryID, name).Commit(ctx, remote, id, 0)
		}
		if err != nil {
			return "", sub, fmt.Errorf("%w: %w", errSubmodule, err)
		}
		return name, sub, nil
	}
}

// queueDamagedBase makes the next build create a new base source archive, if any job of the run found a damaged blob.
func queueDamagedBase(q *pgx.Batch, run string) {
	q.Queue(`UPDATE forge.source_bases SET damaged = true WHERE id = (
		SELECT c.base_id FROM forge.runs r JOIN forge.source_changes c ON c.digest = r.source WHERE r.id = $1
		   AND EXISTS (SELECT FROM forge.jobs j WHERE j.run_id = $1 AND strpos(j.reason, $2) > 0))`, run, artifact.ErrCorrupt.Code)
}

// pruneChangesSQL deletes the rows of forge.source_changes that no run refers to. It examines a row only after a day,
// and daily from then on. That leaves a day between packing a source archive and submitting the run that uses it.
const pruneChangesSQL = `
WITH due AS MATERIALIZED (
  SELECT c.digest, EXISTS (SELECT FROM forge.runs r WHERE r.source = c.digest) AS named FROM forge.source_changes c
   WHERE c.needed_at < (SELECT coordination.clock()) - interval '1 day' ORDER BY c.needed_at LIMIT $1), kept AS (
  UPDATE forge.source_changes c SET needed_at = coordination.clock() FROM due WHERE c.digest = due.digest AND due.named), gone AS (
  DELETE FROM forge.source_changes c USING due WHERE c.digest = due.digest AND NOT due.named)
SELECT count(*) FROM due`

// queuePruneSources deletes the base source trees that no kept run needs. Garbage collection then removes their blobs.
func queuePruneSources(q *pgx.Batch, seen *int64) {
	query.Row(q, seen, pruneChangesSQL, pruneBatch)
	q.Queue(`DELETE FROM forge.source_bases b WHERE NOT EXISTS (SELECT FROM forge.source_changes c WHERE c.base_id = b.id)`)
}
