// This file updates a Git mirror to match the remote's refs. If a repository has many refs, only the
// changed ones are fetched, because an ordinary fetch walks all local and remote refs several times.

package git

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/source/model"
)

const (
	// ManyRefs is the number of refs above which caching them between polls is worthwhile.
	ManyRefs = 200

	maxNarrow = 64 // the maximum number of refs in one selective fetch
	// wholeEvery is the interval between full fetches. A full fetch also prunes short-lived refs, which
	// were created and deleted between two listings of the remote's refs.
	wholeEvery = 24 * time.Hour
)

// followed records the remote repository's refs as of the local mirror's last synchronisation.
type followed struct {
	commits    map[model.Ref]string
	arrived    []string // the commits that the last fetch brought for changed refs
	generation int64
	wholeAt    time.Time // the time of the last fetch of all refs
}

// hasJustFetched reports whether the last fetch brought the given commit. If so, Git has already checked that the mirror has all of its objects.
func (m *Mirror) hasJustFetched(id string) bool {
	f := m.followed.Load()
	return f != nil && f.generation == m.generation.Load() && slices.Contains(f.arrived, id)
}

// Follow fetches from the remote, so that the mirror's branches and tags are at least as new as those
// in refs. It retains refs.Commits, so the caller must not modify that map afterwards.
func (m *Mirror) Follow(ctx context.Context, r Remote, refs Refs) error {
	return m.write(ctx, func(ctx context.Context) error {
		was := m.followed.Swap(nil)
		if was != nil && was.generation == m.generation.Load() && !m.isDamaged() && time.Since(was.wholeAt) < wholeEvery {
			if arrived, err := m.fetchMoved(ctx, r, was.commits, refs); err == nil {
				m.followed.Store(&followed{refs.Commits, arrived, was.generation, was.wholeAt})
				return nil
			}
		}
		// Fetch all branches and tags. This is also the fallback if fetching only the changed refs has failed.
		// If that failure is persistent, this fetch reports it.
		if err := m.fetchHeld(ctx, r, allBranches, allTags); err != nil || len(refs.Commits) <= ManyRefs {
			return err
		}
		// Pack the refs, because a fetch writes one file per ref, and every later git command would read them all.
		if _, err := m.run(ctx, m.command("pack-refs", "--all")); err == nil {
			m.followed.Store(&followed{commits: refs.Commits, generation: m.generation.Load(), wholeAt: time.Now()})
		}
		return nil
	})
}

// plainRef matches the names that have no special meaning in a refspec.
var plainRef = regexp.MustCompile(`^refs/(heads|tags)/[^\x00-\x20\x7f*:?\[\\^~]+$`)

var errNotNarrow = errors.New("the change needs a fetch of all refs")

// fetchMoved fetches only the changed refs. It uses a helper repository that shares the mirror's objects but has few refs, and then updates the mirror's refs.
func (m *Mirror) fetchMoved(ctx context.Context, r Remote, was map[model.Ref]string, now Refs) (arrived []string, err error) {
	var moved []model.Ref
	var updates strings.Builder
	for ref, id := range now.Commits {
		if was[ref] != id {
			moved = append(moved, ref)
		}
	}
	for ref := range was {
		if now.Commits[ref] == "" {
			fmt.Fprintf(&updates, "delete %s\x00\x00", ref)
		}
	}
	if len(moved) > maxNarrow || slices.ContainsFunc(moved, func(ref model.Ref) bool { return !plainRef.MatchString(string(ref)) }) {
		return nil, errNotNarrow
	}
	m.touch()
	if len(moved) > 0 {
		known := []string{was[model.BranchRef(now.DefaultBranch)]}
		for _, ref := range moved {
			known = append(known, was[ref])
		}
		if arrived, err = m.fetchAside(ctx, r, moved, known); err != nil {
			return nil, err
		}
	}
	for i, ref := range moved {
		fmt.Fprintf(&updates, "update %s\x00%s\x00\x00", ref, arrived[i])
	}
	update := m.command("update-ref", "-z", "--stdin")
	update.stdin = strings.NewReader(updates.String())
	_, err = m.run(ctx, update)
	return arrived, err
}

// fetchAside fetches refs into a temporary repository inside the mirror's directory, and returns the object ID
// of each ref. "known" lists commits that the mirror already has, so that the forge does not send their history.
func (m *Mirror) fetchAside(ctx context.Context, r Remote, refs []model.Ref, known []string) (ids []string, err error) {
	dir := filepath.Join(m.dir, "aside")
	defer os.RemoveAll(dir)
	var have, refspecs strings.Builder
	for i, id := range known {
		if id != "" {
			fmt.Fprintf(&have, "%s refs/known/%d\n", id, i)
		}
	}
	for i, ref := range refs {
		fmt.Fprintf(&refspecs, "+%s:refs/moved/%d\n", ref, i)
	}
	if err := errors.Join(os.RemoveAll(dir), createBare(dir), os.WriteFile(filepath.Join(dir, "packed-refs"), []byte(have.String()), 0o600)); err != nil {
		return nil, err
	}
	fetch := command{
		dir: dir, remote: r, env: []string{"GIT_OBJECT_DIRECTORY=" + filepath.Join(m.dir, "objects")}, stdin: strings.NewReader(refspecs.String()),
		args: []string{"fetch", "--quiet", "--no-tags", "--no-write-fetch-head", "--no-recurse-submodules", "--stdin", "--", r.URL},
	}
	err = m.git.withinReserve(ctx, func(ctx context.Context) error {
		_, err := m.run(ctx, fetch)
		return err
	})
	if err != nil {
		m.removeLeftovers()
		return nil, err
	}
	for i := range refs {
		text, err := os.ReadFile(filepath.Join(dir, "refs", "moved", fmt.Sprint(i)))
		id := strings.TrimSpace(string(text))
		if err != nil || !objectID.MatchString(id) {
			return nil, errors.Join(err, errNotNarrow)
		}
		ids = append(ids, id)
	}
	return ids, nil
}
