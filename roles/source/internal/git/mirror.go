// This file manages bare Git mirrors. Each is a cache of one repository's objects, which any daemon can fetch again.

package git

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/roles/source/model"
)

const (
	fetchTimeout = 30 * time.Minute
	allBranches  = "+refs/heads/*:refs/heads/*"
	allTags      = "+refs/tags/*:refs/tags/*"
)

// Mirror is the local copy of one repository.
type Mirror struct {
	git     *Git
	dir     string
	writing chan struct{} // a lock, held while the mirror is modified

	generation atomic.Int64 // incremented each time the mirror is deleted
	condemned  atomic.Int64 // The mirror counts as damaged while generation is less than condemned.
	used       atomic.Bool  // whether the mirror was used since it was last tidied
	followed   atomic.Pointer[followed]
}

// Mirror returns the local Git mirror of a repository, or of one of its submodules. Mirrors are never
// shared between repositories, so a build cannot read another repository's Git objects.
func (g *Git) Mirror(repository int64, submodule string) *Mirror {
	name := "main.git"
	if submodule != "" {
		name = fmt.Sprintf("%x.git", sha256.Sum256([]byte(submodule)))
	}
	return g.mirrorAt(filepath.Join(g.dir, strconv.FormatInt(repository, 10), name))
}

func (g *Git) mirrorAt(dir string) *Mirror {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mirrors[dir] == nil {
		g.mirrors[dir] = &Mirror{git: g, dir: dir, writing: make(chan struct{}, 1)}
	}
	return g.mirrors[dir]
}

func (m *Mirror) command(args ...string) command { return command{dir: m.dir, args: args} }

// run runs one command in the mirror.
func (m *Mirror) run(ctx context.Context, c command) ([]byte, error) {
	release, err := m.git.slot(ctx, c.remote.Forge)
	if err != nil {
		return nil, err
	}
	defer release()
	return c.output(ctx)
}

// Fetch brings all branches and tags up to date.
func (m *Mirror) Fetch(ctx context.Context, r Remote) error {
	return m.fetch(ctx, r, allBranches, allTags)
}

// write runs the function change under the mirror's write lock, with the timeout of a fetch.
func (m *Mirror) write(ctx context.Context, change func(context.Context) error) error {
	select {
	case m.writing <- struct{}{}:
		defer func() { <-m.writing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	ctx, cancel := context.WithTimeoutCause(ctx, fetchTimeout, fmt.Errorf("the fetch did not finish within %s", fetchTimeout))
	defer cancel()
	return change(ctx)
}

func (m *Mirror) fetch(ctx context.Context, r Remote, refspecs ...string) error {
	return m.write(ctx, func(ctx context.Context) error { return m.fetchHeld(ctx, r, refspecs...) })
}

// fetchHeld fetches the refspecs. The caller must hold m.writing.
func (m *Mirror) fetchHeld(ctx context.Context, r Remote, refspecs ...string) error {
	// Invalidate the cached state of the refs if this fetch may change them. Callers pass several refspecs
	// to fetch all refs, and a single one for a fetch that updates no ref.
	if len(refspecs) > 1 {
		m.followed.Store(nil)
	}
	c := m.command(append([]string{
		"fetch", "--quiet", "--prune", "--no-tags", "--no-write-fetch-head", "--no-recurse-submodules", "--", r.URL,
	}, refspecs...)...)
	c.remote = r
	attempt := func() error {
		if m.isDamaged() {
			if err := m.discard(); err != nil {
				return err
			}
		}
		if err := m.create(); err != nil {
			return err
		}
		m.touch()
		return m.git.withinReserve(ctx, func(ctx context.Context) error {
			_, err := m.run(ctx, c)
			return err
		})
	}
	err := attempt()
	if says(err, unusable) || says(err, damagedObject) {
		m.condemn(m.generation.Load())
		err = attempt()
	}
	if err != nil {
		m.removeLeftovers()
	}
	return err
}

// create makes an empty bare repository unless there is one.
func (m *Mirror) create() error {
	if _, err := os.Stat(filepath.Join(m.dir, "HEAD")); err == nil {
		return nil
	}
	return createBare(m.dir)
}

// createBare creates a bare repository. It writes HEAD last, because that file makes the folder a repository.
func createBare(dir string) error {
	return errors.Join(
		os.MkdirAll(filepath.Join(dir, "objects"), 0o700), os.MkdirAll(filepath.Join(dir, "refs"), 0o700),
		os.WriteFile(filepath.Join(dir, "config"), []byte("[core]\n\trepositoryformatversion = 0\n\tbare = true\n"), 0o600),
		os.WriteFile(filepath.Join(dir, "HEAD"), []byte("ref: refs/heads/main\n"), 0o600),
	)
}

// ErrNoCommit says that the forge answers, but does not have the commit.
var ErrNoCommit = errors.New("the forge does not have the commit")

// Commit describes a Git commit in a local mirror.
type Commit struct {
	ID, Subject, Author string
	Message             string
	Time                time.Time
	mirror              *Mirror
	generation          int64 // how often the mirror had been deleted when the commit was read
}

// Commit returns a commit, and fetches it if the mirror lacks it. `pull` is the number of the commit's pull request, or 0.
func (m *Mirror) Commit(ctx context.Context, r Remote, id string, pull int64) (Commit, error) {
	if !objectID.MatchString(id) {
		return Commit{}, fmt.Errorf("%w %.64q", ErrNoCommit, id)
	}
	if c, err := m.local(ctx, id); err == nil && !m.isDamaged() {
		m.touch()
		return c, nil
	}
	if err := m.Fetch(ctx, r); err != nil {
		return Commit{}, err
	}
	// A commit that is not on any branch or tag can still be fetched by its pull request's ref. Most servers also allow fetching it by its id.
	others := []string{id}
	if pull != 0 {
		others = []string{string(model.PullRef(pull)), id} // Fetch without creating a local ref, because a ref would keep the objects forever.
	}
	c, err := m.local(ctx, id)
	for _, refspec := range others {
		if err == nil {
			break
		}
		if failed := m.fetch(ctx, r, refspec); errors.Is(failed, errNoRoom) {
			return Commit{}, failed
		} else if failed == nil {
			c, err = m.local(ctx, id)
		}
	}
	if err != nil && ctx.Err() == nil {
		err = fmt.Errorf("%w %s", ErrNoCommit, model.ShortCommit(id))
	}
	return c, err
}

func (m *Mirror) local(ctx context.Context, id string) (Commit, error) {
	// An interrupted fetch can store a commit without its files, so verify every object of the commit that is not reachable from a ref.
	c := Commit{ID: id, mirror: m, generation: m.generation.Load()}
	complete, refs := m.hasJustFetched(id), "%D"
	if complete { // Do not ask git for the commit's ref names, which would read all refs.
		refs = ""
	}
	out, err := c.run(ctx, m.command("log", "-1", "--format="+refs+"%x00%ct%x00%<(100,trunc)%an%x00%<(200,trunc)%s%x00%B", id+"^{commit}", "--"))
	refs, facts, _ := strings.Cut(string(out), "\x00")
	if err == nil && !complete && refs == "" {
		_, err = c.run(ctx, m.command("rev-list", "--objects", "--quiet", id, "--not", "--all"))
	}
	fields := strings.SplitN(facts, "\x00", 4)
	if err != nil || len(fields) < 4 {
		return Commit{}, errors.Join(err, ErrNoCommit)
	}
	seconds, _ := strconv.ParseInt(fields[0], 10, 64) // a commit without a date gets 1970
	c.Time, c.Author, c.Subject, c.Message = time.Unix(seconds, 0), strings.TrimSpace(fields[1]), strings.TrimSpace(fields[2]), fields[3]
	return c, nil
}

// Describe returns what `git describe --tags --always` says of the commit.
func (c Commit) Describe(ctx context.Context) (string, error) {
	out, err := c.run(ctx, c.mirror.command("describe", "--tags", "--always", c.ID))
	return strings.TrimSpace(string(out)), err
}

// ChangedSince returns the paths that differ between an earlier commit and c, plus those touched by any
// commit in between. It returns nil if the mirror lacks the earlier commit, or if there are too many paths.
func (c Commit) ChangedSince(ctx context.Context, earlier string) (*[]string, error) {
	if !objectID.MatchString(earlier) {
		return nil, nil
	}
	paths := []string{}
	for _, args := range [][]string{
		{"diff-tree", "-r", "-z", "--name-only", "--no-renames", earlier, c.ID, "--"},
		{"log", "-z", "--name-only", "--no-renames", "--format=", earlier + ".." + c.ID, "--"},
	} {
		out, err := c.run(ctx, c.mirror.command(args...))
		if err != nil {
			return nil, unlessRefused(err)
		}
		paths = append(paths, strings.FieldsFunc(string(out), func(r rune) bool { return r == 0 })...)
	}
	return &paths, nil
}

// MergeBase returns the last commit that this one shares with a branch; "" if there is none.
func (c Commit) MergeBase(ctx context.Context, branch string) (string, error) {
	lookup := c.mirror.command("cat-file", "--batch-check=%(objectname)")
	lookup.stdin = strings.NewReader(string(model.BranchRef(branch)) + "\n")
	out, err := c.run(ctx, lookup)
	tip := strings.TrimSpace(string(out))
	if err != nil || !objectID.MatchString(tip) {
		return "", err
	}
	out, err = c.run(ctx, c.mirror.command("merge-base", tip, c.ID))
	return strings.TrimSpace(string(out)), unlessRefused(err)
}

// unlessRefused returns nil if err means only that git exited with a non-zero status, or exceeded the
// output limit. It returns any other error unchanged.
func unlessRefused(err error) error {
	if exitStatus(err) > 0 || errors.Is(err, errTooMuch) {
		return nil
	}
	return err
}
