// This file tests that recorded test results count only for commits in this repository, and that an invalid value of SinceEnv is an error.

package record

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// repository creates a repository with three commits, and changes into it. It returns the commits, newest first.
func repository(t *testing.T) []string {
	t.Helper()
	t.Chdir(t.TempDir())
	commit := func(args ...string) {
		args = append([]string{"-c", "user.name=somebody", "-c", "user.email=somebody@localhost"}, args...)
		require.NoError(t, exec.CommandContext(t.Context(), "git", args...).Run())
	}
	commit("init", "-q")
	for _, message := range []string{"first", "second", "third"} {
		commit("commit", "-q", "--allow-empty", "-m", message)
	}
	all, err := Commits(t.Context())
	require.NoError(t, err)
	require.Len(t, all, 3)
	return all
}

// The commit in SinceEnv is included, even if it is the root commit.
func TestCommitRangeIncludesItsStart(t *testing.T) {
	all := repository(t)
	for i := range all {
		t.Setenv(SinceEnv, all[i])
		got, err := Commits(t.Context())
		require.NoError(t, err)
		require.Equal(t, all[:i+1], got)
	}
}

// If a mistyped commit were ignored, the test runs of all commits would be counted.
func TestCommitRangeRejectsAnInvalidStart(t *testing.T) {
	all := repository(t)
	recorded := recorded(t)
	for _, since := range []string{"nosuch", all[0][:8] + "x", "HEAD~3", "HEAD..HEAD", "--all", "-1", " "} {
		t.Setenv(SinceEnv, since)
		_, err := Commits(t.Context())
		require.ErrorContains(t, err, SinceEnv+"="+since, since)

		r := &run{TB: t}
		r.do(func() { Begin(r, "s").Add("kill", 1) })
		require.True(t, r.failed, since)
		require.Empty(t, recorded(), since)
	}
}

// A chaos test's results are recorded for the HEAD commit, whatever the environment variable SinceEnv is set to.
func TestChaosRunIsRecordedUnderTheHeadCommit(t *testing.T) {
	all := repository(t)
	require.NoError(t, exec.CommandContext(t.Context(), "git", "checkout", "-q", all[1]).Run())
	for _, since := range append([]string{""}, all...) { // One of these commits is newer than HEAD, and so is not its ancestor.
		recorded := recorded(t)
		t.Setenv(SinceEnv, since)
		r := &run{TB: t}
		Begin(r, "s").Add("kill", 1)
		r.end()
		require.Len(t, recorded(), 1)
		require.Equal(t, all[1][:12], recorded()[0].Commit, "since %q", since)
	}
}

func TestNothingIsRecordedOutsideAGitRepository(t *testing.T) {
	t.Chdir(t.TempDir())
	recorded := recorded(t)
	t.Setenv(SinceEnv, "nosuch")
	got, err := Commits(t.Context())
	require.NoError(t, err)
	require.Nil(t, got)
	r := &run{TB: t}
	Begin(r, "s").Add("kill", 1)
	r.end()
	require.Len(t, recorded(), 1)
	require.Empty(t, recorded()[0].Commit)
}

// A repository that git cannot read is an error, unlike the absence of a repository.
func TestUnreadableGitRepositoryIsAnError(t *testing.T) {
	for name, file := range map[string]string{"empty": "", "elsewhere": "gitdir: /nowhere\n"} {
		t.Chdir(t.TempDir())
		require.NoError(t, os.WriteFile(".git", []byte(file), 0o600))
		require.NoError(t, os.Mkdir("below", 0o700))
		t.Chdir("below")
		_, err := Commits(t.Context())
		require.Error(t, err, name)
	}
	repository(t)
	require.NoError(t, os.Remove(filepath.Join(".git", "HEAD")))
	_, err := Commits(t.Context())
	require.Error(t, err)
	t.Setenv("PATH", "")
	_, err = Commits(t.Context())
	require.ErrorIs(t, err, exec.ErrNotFound)
}
