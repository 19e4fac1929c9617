// This file tests which commit ship records in a CI job, and which pipelines are too old to ship.

package ship

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	release "github.com/forgeyard/forgeyard/roles/release/model"
)

func TestCommitComesFromTheFlagOrTheCISystem(t *testing.T) {
	a, b := strings.Repeat("a", 40), strings.Repeat("b", 64)
	gitlab := map[string]string{"CI_COMMIT_SHA": a, "CI_PIPELINE_ID": "7", "CI_COMMIT_TITLE": "Fix\tit\xff\r", "CI_COMMIT_AUTHOR": "Dev <dev@example.org>"}
	github := map[string]string{"GITHUB_SHA": a, "GITHUB_RUN_ID": "20000000000", "GITHUB_REPOSITORY": "acme/shop"}
	for name, c := range map[string]struct {
		flag      string
		variables map[string]string
		want      *release.Commit
	}{
		"a laptop":       {"", nil, nil},
		"GitLab":         {"", gitlab, &release.Commit{ID: a, Title: "Fix it?", Author: "Dev", Pipeline: 7}},
		"GitHub":         {"", github, &release.Commit{ID: a, Pipeline: 20e9, Repository: "acme/shop"}},
		"another commit": {strings.ToUpper(b), gitlab, &release.Commit{ID: b, Pipeline: 7}},
		"none":           {NoCommit, gitlab, nil},
	} {
		got, err := commitOf(c.flag, func(name string) string { return c.variables[name] }, nil)
		require.NoError(t, err, name)
		require.Equal(t, c.want, got, name)
	}
	_, err := commitOf(a[:7], func(string) string { return "" }, nil)
	require.ErrorContains(t, err, "not the full hash")
}

func TestShipRecordsTheBuiltCommitInAChainedGitHubWorkflow(t *testing.T) {
	newest, tested := strings.Repeat("a", 40), strings.Repeat("b", 40)
	run := `{"workflow_run": {"head_sha": "` + tested + `"}}`
	for name, c := range map[string]struct{ event, payload, head, want string }{
		"the tested commit is checked out": {"workflow_run", run, tested, tested},
		"nothing is checked out":           {"workflow_run", run, "", tested},
		"the default checkout":             {"workflow_run", run, newest, newest},
		"a pull request":                   {"pull_request_target", `{"pull_request": {"head": {"sha": "` + tested + `"}}}`, tested, tested},
		"the event cannot be read":         {"workflow_run", "{", tested, ""},
	} {
		file := filepath.Join(t.TempDir(), "event.json")
		require.NoError(t, os.WriteFile(file, []byte(c.payload), 0o600))
		variables := map[string]string{"GITHUB_SHA": newest, "GITHUB_EVENT_NAME": c.event, "GITHUB_EVENT_PATH": file}
		got, err := commitOf("", func(name string) string { return variables[name] }, func() string { return c.head })
		if c.want == "" {
			require.ErrorContains(t, err, "is not known", name)
			continue
		}
		require.NoError(t, err, name)
		require.Equal(t, c.want, got.ID, name)
	}
}

func TestShipInACIJobRecordsTheCheckedOutCommit(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(t.TempDir())
	git := func(args ...string) string {
		args = append([]string{"-C", dir, "-c", "user.name=Dev", "-c", "user.email=dev@example.org", "-c", "commit.gpgsign=false"}, args...)
		out, err := exec.Command("git", args...).CombinedOutput()
		require.NoError(t, err, "%s", out)
		return strings.TrimSpace(string(out))
	}
	commit := func(title string) string {
		git("commit", "--allow-empty", "-m", title)
		return git("rev-parse", "HEAD")
	}
	git("init")
	chosen, newest := commit("chosen"), commit("newest")
	expect := func(want, why string) {
		t.Helper()
		for _, variables := range []map[string]string{
			{"GITHUB_SHA": newest, "GITHUB_EVENT_NAME": "workflow_dispatch", "GITHUB_WORKSPACE": dir, "GITHUB_REPOSITORY": "acme/shop"},
			{"CI_COMMIT_SHA": newest, "CI_PROJECT_DIR": dir, "CI_PROJECT_PATH": "acme/shop"},
		} {
			getenv := func(name string) string { return variables[name] }
			got, err := commitOf("", getenv, func() string { return checkedOut(t.Context(), getenv) })
			require.NoError(t, err, why)
			require.Equal(t, want, got.ID, why)
		}
	}
	expect(newest, "the default checkout")
	commit("raise the version")
	expect(newest, "the job has made a commit of its own")
	git("checkout", "--detach", chosen)
	expect(chosen, "a person has chosen the commit")
	git("remote", "add", "origin", "git@git.example.org:Acme/shop.git")
	expect(chosen, "the remote is the job's repository")
	git("remote", "set-url", "origin", "https://git.example.org/acme/settings")
	expect(newest, "the workspace has another repository")
}

func TestShipRefusesAnOlderCIPipelineUnlessItHasTheLiveCommit(t *testing.T) {
	plan := release.ShipmentPlan{Current: []release.CommittedVersion{{Commit: release.Commit{ID: "live", Pipeline: 10, Repository: "shop"}}}}
	for commit, refused := range map[release.Commit]bool{
		{ID: "old", Pipeline: 9, Repository: "shop"}:  true,
		{ID: "new", Pipeline: 11, Repository: "shop"}: false,
		{ID: "live", Pipeline: 9, Repository: "shop"}: false,
		{ID: "old", Pipeline: 9, Repository: "moved"}: false,
		{ID: "old", Repository: "shop"}:               false,
	} {
		require.Equal(t, refused, plan.CheckCommit(&commit, "shop/production") != nil, "%+v", commit)
	}
}
