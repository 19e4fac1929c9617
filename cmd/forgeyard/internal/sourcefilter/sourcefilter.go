// Package sourcefilter decides which files of a source directory are uploaded.
package sourcefilter

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"
)

// Filter applies --exclude and --gitignore during one walk of a directory.
type Filter struct {
	dir       string
	patterns  []pattern
	gitignore bool
	ignored   map[string]bool // ignored holds the paths that git ignores.

	// Uploaded lists the paths that git ignores but that the filter did not exclude. A directory is listed without its contents.
	Uploaded []string
	// LeftOut lists the paths that were excluded only because git ignores them.
	LeftOut []string
	// Unused lists the patterns that have matched nothing so far.
	Unused []string
}

type pattern struct {
	given, glob string
	onlyDirs    bool
}

// New makes a filter. As in .gitignore, a pattern without an inner or leading slash matches at any depth,
// and one that ends in a slash matches only directories.
func New(ctx context.Context, dir string, exclude []string, gitignore bool) (*Filter, error) {
	f := &Filter{dir: dir, gitignore: gitignore, ignored: map[string]bool{}, Unused: slices.Clone(exclude)}
	for _, given := range exclude {
		glob, onlyDirs := strings.CutSuffix(given, "/")
		if !strings.Contains(glob, "/") {
			glob = "**/" + glob
		}
		if glob = strings.TrimPrefix(path.Clean(glob), "/"); strings.Trim(given, "/") == "" || !doublestar.ValidatePattern(glob) {
			return nil, fmt.Errorf("--exclude %q: the pattern is empty or has an unclosed [ or {", given)
		}
		f.patterns = append(f.patterns, pattern{given, glob, onlyDirs})
	}
	return f, f.askGit(ctx, ".")
}

// Excludes reports whether an entry is left out. It must be called for a directory before the directory's contents.
func (f *Filter) Excludes(ctx context.Context, name string, dir bool) (bool, error) {
	excluded := false
	for _, p := range f.patterns {
		if (dir || !p.onlyDirs) && doublestar.MatchUnvalidated(p.glob, name) {
			excluded = true
			f.Unused = slices.DeleteFunc(f.Unused, func(given string) bool { return given == p.given })
		}
	}
	if excluded {
		return true, nil
	}
	if f.ignored[name] && f.gitignore {
		f.LeftOut = append(f.LeftOut, name)
		return true, nil
	}
	if n := len(f.Uploaded); f.ignored[name] && (n == 0 || !strings.HasPrefix(name, f.Uploaded[n-1]+"/")) {
		f.Uploaded = append(f.Uploaded, name)
	}
	if dir && f.has(name, ".git") { // Ask git again inside a submodule, because the outer repository does not report its ignored files.
		return false, f.askGit(ctx, name)
	}
	return false, nil
}

func (f *Filter) has(dir, name string) bool {
	_, err := os.Lstat(filepath.Join(f.dir, dir, name))
	return err == nil
}

// askGit asks git which files below a directory are ignored. Only git knows the global excludes, and which files are
// tracked despite an ignore pattern. With --gitignore=false, the result is only for a warning, so errors are ignored.
func (f *Filter) askGit(ctx context.Context, below string) error {
	dir := filepath.Join(f.dir, below)
	names, err := ignoredIn(ctx, dir)
	// Outside a repository, or in a directory that the repository ignores entirely, apply only the directory's own .gitignore files.
	// So does a repository that git cannot read, unless it has a .gitignore, to which its index may hold exceptions.
	needsIndex := f.has(below, ".git") && f.has(below, ".gitignore")
	if (err != nil && !needsIndex || slices.Contains(names, "./")) && (f.gitignore || f.has(below, ".gitignore")) {
		names, err = ignoredWithoutRepository(ctx, dir)
	}
	if errors.Is(err, exec.ErrNotFound) && !f.has(below, ".git") && !f.has(below, ".gitignore") {
		return nil // A folder that has nothing to do with git needs none.
	}
	if err != nil && f.gitignore {
		return fmt.Errorf("--gitignore: git failed in %s: %w", dir, err)
	}
	for _, name := range names {
		f.ignored[path.Join(below, name)] = true
	}
	return nil
}

func ignoredWithoutRepository(ctx context.Context, dir string) (names []string, err error) {
	empty, err := os.MkdirTemp("", "forgeyard-git-*")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(empty)) }()
	if _, err := git(ctx, empty, "init", "--quiet", "--bare", "--template="); err != nil {
		return nil, err
	}
	return ignoredIn(ctx, dir, "--git-dir", empty, "--work-tree", ".")
}

func ignoredIn(ctx context.Context, dir string, options ...string) ([]string, error) {
	out, err := git(ctx, dir, append(options, "ls-files", "-z", "--others", "--ignored", "--exclude-standard", "--directory")...)
	return strings.FieldsFunc(out, func(r rune) bool { return r == 0 }), err
}

func git(ctx context.Context, dir string, args ...string) (string, error) {
	// Disable core.fsmonitor, so that uploading a directory cannot run a program named in that directory's Git configuration.
	cmd := exec.CommandContext(ctx, "git", append([]string{"-c", "core.fsmonitor=false"}, args...)...)
	cmd.Dir = dir
	// Remove the variables that a git hook sets, which would point git at the hook's repository.
	cmd.Env = slices.DeleteFunc(cmd.Environ(), func(kv string) bool {
		name, _, _ := strings.Cut(kv, "=")
		return name == "GIT_DIR" || name == "GIT_WORK_TREE" || name == "GIT_INDEX_FILE"
	})
	out, err := cmd.Output()
	if failed := (*exec.ExitError)(nil); errors.As(err, &failed) {
		err = fmt.Errorf("%w: %s", err, bytes.TrimSpace(failed.Stderr))
	}
	return string(out), err
}
