// This file tests that the Git mirror of a repository with many refs stays up to date by fetching only the changed refs.

package git

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestLargeMirrorFetchesOnlyChangedRefs(t *testing.T) {
	sample.Long(t)
	t.Parallel()
	remote, g := Remote{URL: t.TempDir()}, New(t.TempDir(), nil)
	m := g.Mirror(1, "")
	git := func(dir, stdin string, args ...string) string {
		cmd := exec.Command("git", append([]string{"--git-dir", dir, "-c", "user.name=test", "-c", "user.email=test@example.org"}, args...)...)
		cmd.Stdin, cmd.Env = strings.NewReader(stdin), append(os.Environ(), "GIT_CONFIG_GLOBAL="+os.DevNull)
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, string(out))
		return strings.TrimSpace(string(out))
	}
	commit := func(ref, text string) string {
		blob := git(remote.URL, text, "hash-object", "-w", "--stdin")
		id := git(remote.URL, text, "commit-tree", git(remote.URL, "100644 blob "+blob+"\tfile\n", "mktree"))
		git(remote.URL, "", "update-ref", ref, id)
		return id
	}
	follow := func() (narrow bool) {
		before := m.followed.Load()
		refs, err := g.List(t.Context(), remote, Fingerprint{})
		require.NoError(t, err)
		require.NoError(t, m.Follow(t.Context(), remote, refs))
		require.Equal(t, git(remote.URL, "", "for-each-ref"), git(m.dir, "", "for-each-ref"))
		git(m.dir, "", "fsck", "--connectivity-only")
		return before != nil && before.wholeAt.Equal(m.followed.Load().wholeAt)
	}
	git(remote.URL, "", "init", "--bare", "--template=", "--initial-branch=main")
	first, many := commit("refs/heads/main", "first"), ""
	for i := range ManyRefs {
		many += fmt.Sprintf("create refs/tags/v%d %s\n", i, first)
	}
	git(remote.URL, many, "update-ref", "--stdin")
	require.False(t, follow())

	second := commit("refs/heads/main", "second")
	commit("refs/heads/topic", "third")
	git(remote.URL, "", "tag", "-a", "-m", "annotated", "release", second)
	git(remote.URL, "", "tag", "-d", "v1")
	require.True(t, follow())
	c, err := m.Commit(t.Context(), remote, second, 0)
	require.NoError(t, err)
	described, err := c.Describe(t.Context())
	require.NoError(t, err)
	require.Equal(t, "release", described)

	git(remote.URL, "", "update-ref", "-d", "refs/heads/topic") // Delete the branch "topic", because Git cannot create "topic/inner" while it exists.
	commit("refs/heads/topic/inner", "fourth")
	follow()

	m.condemn(m.generation.Load())
	commit("refs/heads/main", "fifth")
	require.False(t, follow())
}
