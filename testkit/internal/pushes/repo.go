// Package pushes makes Git repositories and commits for tests, and keeps a stream of pushes going under faults.
//
// This file creates a bare repository.
package pushes

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Repo is a bare repository whose default branch is main.
type Repo struct {
	t       testing.TB
	Dir     string
	commits int
}

// Files are the changes of a commit, by path. Use Link, Executable or Submodule for entries that are not plain files.
type Files map[string]string

// Link returns the special value that stands for a symbolic link in a Files map.
func Link(target string) string { return "\x00120000" + target }

// Executable returns the value in Files for an executable file.
func Executable(text string) string { return "\x00100755" + text }

// Submodule returns a special file content for use in Files. It creates a Git submodule at the given commit.
func Submodule(commit string) string { return "\x00160000" + commit }

// Deleted is the value in Files that removes a file or folder.
const Deleted = "\x00000000"

// NewRepo makes an empty repository.
func NewRepo(t testing.TB, dir string) *Repo {
	t.Helper()
	require.NoError(t, os.MkdirAll(dir, fs.ModePerm))
	r := &Repo{t: t, Dir: dir}
	r.Git("init", "--quiet", "--bare", "--template=", "--initial-branch=main")
	return r
}

// Git runs git in the repository and returns what it prints.
func (r *Repo) Git(args ...string) string {
	r.t.Helper()
	out, err := r.run("", args...)
	require.NoError(r.t, err)
	return out
}

func (r *Repo) run(stdin string, args ...string) (string, error) {
	cmd := exec.Command("git", args...)
	cmd.Dir, cmd.Stdin = r.Dir, strings.NewReader(stdin)
	cmd.Env = append(os.Environ(), "GIT_CONFIG_GLOBAL="+os.DevNull, "GIT_TERMINAL_PROMPT=0", "GIT_COMMITTER_NAME=test", "GIT_COMMITTER_EMAIL=test@example.org")
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("git %s: %w: %s", args[0], err, out)
	}
	return strings.TrimSpace(string(out)), nil
}

// CommitTime is the time of every commit, in Unix seconds.
const CommitTime = 1_700_000_000

// Commit points a ref at a new commit on top of parent, which is a commit's id or "", and returns its id.
func (r *Repo) Commit(ref, parent string, files Files) string {
	r.t.Helper()
	id, err := r.commit(ref, parent, files)
	require.NoError(r.t, err)
	return id
}

func (r *Repo) commit(ref, parent string, files Files) (string, error) {
	r.commits++
	message := fmt.Sprintf("change %d", r.commits)
	var s strings.Builder
	fmt.Fprintf(&s, "reset %s\ncommit %[1]s\nmark :1\ncommitter test <test@example.org> %d +0000\ndata %d\n%s\n", ref, CommitTime, len(message), message)
	if parent != "" {
		fmt.Fprintf(&s, "from %s\n", parent)
	}
	for _, path := range slices.Sorted(maps.Keys(files)) {
		mode, content := "100644", files[path]
		if strings.HasPrefix(content, "\x00") {
			mode, content = content[1:7], content[7:]
		}
		if files[path] == Deleted {
			fmt.Fprintf(&s, "D %s\n", strconv.Quote(path))
		} else if mode == "160000" {
			fmt.Fprintf(&s, "M %s %s %s\n", mode, content, strconv.Quote(path))
		} else {
			fmt.Fprintf(&s, "M %s inline %s\ndata %d\n%s\n", mode, strconv.Quote(path), len(content), content)
		}
	}
	return r.run(s.String()+"\nget-mark :1\n", "fast-import", "--quiet", "--force")
}
