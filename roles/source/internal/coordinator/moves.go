// This file polls a repository once. For each ref that has changed, it stores the new commit and creates one build.

package coordinator

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/source/internal/forge"
	"github.com/forgeyard/forgeyard/roles/source/internal/git"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// head is a Git ref together with the commit that it points to.
type head struct {
	Ref    model.Ref          `json:"ref"`
	Commit string             `json:"commit"`
	Pull   *model.PullRequest `json:"pull"`
}

// target returns the branch that a pull request would merge into, or "" for other refs.
func (h head) target() string {
	if h.Pull == nil {
		return ""
	}
	return h.Pull.Target
}

type heads map[model.Ref]head

func headsOf(commits map[model.Ref]string) heads {
	h := make(heads, len(commits))
	for ref, commit := range commits {
		h[ref] = head{Ref: ref, Commit: commit, Pull: ref.MergeQueue()}
	}
	return h
}

// moved returns the refs that have changed compared with `stored`, branches first. A pull request also counts as changed if it has a new
// target branch. The target determines which jobs run, so a build for the old target must not satisfy the new target's branch protection.
func (h heads) moved(stored heads) (moved []head) {
	for ref, now := range h {
		if was := stored[ref]; was.Commit != now.Commit || was.target() != now.target() {
			moved = append(moved, now)
		}
	}
	slices.SortFunc(moved, func(x, y head) int { return cmp.Compare(x.Ref, y.Ref) })
	return moved
}

// comparison compares the refs of one poll with the stored ones.
type comparison struct {
	*Coordinator
	observed
	guard     cluster.RoleGuard
	forge     *forge.Forge
	remote    git.Remote
	stored    heads
	confirmed bool // this poll has already checked the repository's ID with the forge
}

func (o *observer) poll(ctx, calls context.Context, g cluster.RoleGuard, r observed, p *pollState, hinted bool) (err error) {
	s := comparison{Coordinator: o.Coordinator, observed: r, guard: g}
	if s.forge, err = o.forgeOf(r.repository); err != nil {
		return err
	}
	if s.remote, err = s.remoteOf(calls, s.forge, r.Name); err != nil {
		return err
	}
	known, now := p.fingerprint, o.Now()
	if hinted || p.again || now.Sub(p.fullAt) >= fullPollEvery {
		known = git.Fingerprint{}
	}
	refs, err := o.Git.List(calls, s.remote, known)
	if err == nil && refs.Commits != nil {
		stored := p.commits
		p.commits = nil
		if err = s.apply(ctx, calls, refs, stored); err == nil {
			if len(refs.Commits) > git.ManyRefs {
				p.commits = refs.Commits
			}
			p.again = s.forge.API != nil && refs.Fingerprint != p.fingerprint && p.fingerprint != git.Fingerprint{}
			p.fingerprint, p.fullAt = refs.Fingerprint, now
		}
	}
	if err != nil {
		p.again = true
	}
	return err
}

func (c *Coordinator) remoteOf(ctx context.Context, f *forge.Forge, name string) (git.Remote, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return f.Remote(ctx, name)
}

// apply records the changes to a repository's refs in the database. It handles pushes before pull requests, so that pushes are built even while the
// forge's API is down. The argument `stored` holds the previously known branches and tags. If it is nil, apply reads them from the table forge.refs.
func (s *comparison) apply(ctx, calls context.Context, refs git.Refs, stored map[model.Ref]string) error {
	var rows []head
	if refs.DefaultBranch == "" && s.DefaultBranch == "" {
		refs.DefaultBranch = refs.UsualBranch()
	}
	err := s.fenced(ctx, s.guard, func(b *pgx.Batch) {
		if refs.DefaultBranch != "" && refs.DefaultBranch != s.DefaultBranch {
			b.Queue(`UPDATE forge.repositories SET default_branch = $2 WHERE id = $1`, s.ID, refs.DefaultBranch)
			s.DefaultBranch = refs.DefaultBranch
		}
		const all = `SELECT ref, commit, pull FROM forge.refs WHERE repository_id = $1`
		if stored == nil {
			query.Structs(b, &rows, all, s.ID)
		} else {
			query.Structs(b, &rows, all+` AND ref BETWEEN 'refs/pull/' AND 'refs/pull0'`, s.ID)
		}
	})
	if err != nil {
		return err
	}
	pushed := headsOf(refs.Commits)
	s.stored = headsOf(stored)
	for _, h := range rows {
		s.stored[h.Ref] = h
	}
	if len(pushed.moved(s.stored)) > 0 {
		if err := s.Git.Mirror(s.ID, "").Follow(calls, s.remote, refs); err != nil {
			return err
		}
		s.At(Fetched)
	}
	if s.ForgeID == "" {
		if err := s.confirm(ctx, calls); err != nil {
			return err
		}
	}
	if s.New {
		err = s.first(ctx, calls, pushed)
	} else if err = s.advance(ctx, calls, pushed, func(ref model.Ref) bool { return ref.Pull() == 0 }); err == nil {
		err = s.advancePulls(ctx, calls)
	}
	if err != nil {
		return err
	}
	return s.syncSchedules(ctx, calls, pushed[model.BranchRef(s.DefaultBranch)].Commit)
}

// first handles the first poll of a new repository. It stores all refs in one transaction, and builds only the default branch.
func (s *comparison) first(ctx, calls context.Context, pushed heads) error {
	all, err := s.pulls(calls)
	if err != nil {
		return err
	}
	maps.Copy(all, pushed)
	main, hasMain := all[model.BranchRef(s.DefaultBranch)]
	delete(all, main.Ref)
	return s.write(ctx, s.guard, func(b *pgx.Batch) {
		b.Queue(`INSERT INTO forge.refs (repository_id, ref, commit, pull)
			SELECT $1, h.ref, h.commit, h.pull FROM jsonb_to_recordset($2) AS h(ref text, commit text, pull jsonb) ON CONFLICT DO NOTHING`,
			s.ID, slices.AppendSeq([]head{}, maps.Values(all)))
		if hasMain {
			s.queueMove(b, main)
		}
		b.Queue(`UPDATE forge.repositories SET polled_at = coordination.clock() WHERE id = $1`, s.ID)
	})
}

// advance updates the stored refs to match `now`, the forge's current list. It stores those that have
// moved, and deletes those that are gone. It deletes only refs for which ofKind returns true.
func (s *comparison) advance(ctx, calls context.Context, now heads, ofKind func(model.Ref) bool) error {
	for _, h := range now.moved(s.stored) {
		if err := s.confirm(ctx, calls); err != nil {
			return err
		}
		if err := s.write(ctx, s.guard, func(b *pgx.Batch) { s.queueMove(b, h) }); err != nil {
			return err
		}
	}
	var gone []model.Ref
	for ref := range s.stored {
		if _, still := now[ref]; !still && ofKind(ref) {
			gone = append(gone, ref)
		}
	}
	if gone == nil {
		return nil
	}
	if err := s.erasePreviews(calls, gone); err != nil {
		return err
	}
	return s.write(ctx, s.guard, func(b *pgx.Batch) {
		b.Queue(`DELETE FROM forge.refs WHERE repository_id = $1 AND ref = ANY ($2)`, s.ID, gone)
		b.Queue(`UPDATE forge.builds SET superseded = CASE WHEN ref NOT LIKE 'refs/pull/%' THEN 'its ref was deleted' ELSE 'its pull request was closed' END
			WHERE repository_id = $1 AND ref = ANY ($2) AND state IN ('waiting', 'pending', 'running')`, s.ID, gone)
	})
}

// moveSQL stores a ref's new commit and inserts a build for it. It does nothing if the commit and the pull
// request's target branch are both unchanged. A ref that was stored by the repository's first scan may never have
// been built. Its first build has no base commit for path filters, but does not treat the ref as a new branch.
const moveSQL = `
WITH moved AS (
  INSERT INTO forge.refs AS f (repository_id, ref, commit, pull) VALUES ($1, $2, $3, $4)
  ON CONFLICT (repository_id, ref) DO UPDATE SET commit = excluded.commit, pull = excluded.pull, seq = excluded.seq,
     passed = CASE WHEN f.passed = '' AND NOT EXISTS (SELECT FROM forge.builds b WHERE (b.repository_id, b.ref) = ($1, $2)) THEN 'unknown' ELSE f.passed END
   WHERE f.commit <> excluded.commit OR f.pull->>'target' <> excluded.pull->>'target'
  RETURNING seq, passed)
INSERT INTO forge.builds (id, repository_id, cause, event, ref, commit, pull, seq, since, state)
SELECT $5, $1, 'move', $6, $2, $3, $4, seq, passed, $7 FROM moved`

const supersedeSQL = `
UPDATE forge.builds b SET superseded = 'superseded by ' || left(f.commit, 7) FROM forge.refs f
 WHERE (f.repository_id, f.ref) = ($1, $2) AND (b.repository_id, b.ref) = ($1, $2) AND b.seq < f.seq AND b.state IN ('waiting', 'pending', 'running')`

func (s *comparison) queueMove(b *pgx.Batch, h head) {
	state := model.Pending
	if h.Pull != nil && h.Pull.Fork {
		state = model.Waiting
	}
	b.Queue(moveSQL, s.ID, h.Ref, h.Commit, h.Pull, ulid.Make().String(), h.Ref.Event(), state)
	if h.Ref != model.BranchRef(s.DefaultBranch) {
		b.Queue(supersedeSQL, s.ID, h.Ref)
	}
}

// maxTitle is the maximum length, in bytes, of the texts that a pull request's author chooses, such as its title.
const maxTitle = 256

func (s *comparison) pulls(ctx context.Context) (heads, error) {
	open := heads{}
	if s.forge.API == nil {
		return open, nil
	}
	ctx, cancel := context.WithTimeout(ctx, 10*callTimeout) // This timeout covers all pages of the list of pull requests.
	defer cancel()
	list, err := s.forge.API.Pulls(ctx, s.Name)
	if err != nil {
		return nil, fmt.Errorf("list pull requests: %w", err)
	}
	for _, p := range list {
		for _, text := range []*string{&p.Title, &p.Author, &p.Branch, &p.Target} {
			*text = store.Text(*text, maxTitle)
		}
		if ref := model.PullRef(p.Number); p.Number > 0 && git.IsCommitID(p.Commit) {
			open[ref] = head{Ref: ref, Commit: p.Commit, Pull: &p.PullRequest}
		}
	}
	// Query each known pull request that is missing from the list, because pagination can skip an entry if the
	// list changes. A pull request that was wrongly treated as closed would be built again at the next poll.
	for ref, h := range s.stored {
		if _, listed := open[ref]; listed || h.Pull == nil || ref.Pull() == 0 {
			continue
		}
		still, err := s.forge.API.IsOpen(ctx, s.Name, h.Pull.Number)
		if err != nil {
			return nil, fmt.Errorf("read pull request %d: %w", h.Pull.Number, err)
		}
		if still {
			open[ref] = h
		}
	}
	return open, nil
}

func (s *comparison) advancePulls(ctx, calls context.Context) error {
	open, err := s.pulls(calls)
	if err != nil {
		return err
	}
	return s.advance(ctx, calls, open, func(ref model.Ref) bool { return ref.Pull() != 0 })
}
