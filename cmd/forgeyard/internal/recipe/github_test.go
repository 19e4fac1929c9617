// The CI recipe has a job that waits for a repository's tests. This file runs that job against a mock of GitHub's API.

//go:build e2e

package recipe

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/programs"
)

// workflowRun is an entry of GitHub's list of runs.
type workflowRun struct {
	ID         int64   `json:"id"`
	Path       string  `json:"path"`
	Commit     string  `json:"head_sha"`
	Status     string  `json:"status"`
	Conclusion *string `json:"conclusion"`
}

// runOf returns a run that has ended with a conclusion, or that is in progress if the conclusion is "".
func runOf(id int64, file, commit, conclusion string) workflowRun {
	run := workflowRun{ID: 20_000_000_000 + id, Path: ".github/workflows/" + file, Commit: commit, Status: "in_progress"}
	if conclusion != "" {
		run.Status, run.Conclusion = "completed", &conclusion
	}
	return run
}

func TestGitHubJobWaitsForTheTests(t *testing.T) {
	jobs := jobsOf(t, plainJob(GitHub))
	require.Equal(t, "tests", jobs["ship"].Needs)
	own := runOf(50, "ship.yml", "this", "")
	tests := func(conclusion string) workflowRun { return runOf(51, "test.yml", "this", conclusion) }
	earlier := func(conclusion string) workflowRun { return runOf(40, "test.yml", "older", conclusion) }

	for name, c := range map[string]struct {
		answers [][]workflowRun // the API's successive responses; the job must request all of them, and further requests are refused
		ships   bool
	}{
		"no other workflow":             {[][]workflowRun{{own}}, true},
		"the tests pass":                {[][]workflowRun{{own, tests("")}, {own, tests("success")}}, true},
		"the tests fail":                {[][]workflowRun{{own, tests("")}, {own, tests("failure")}}, false},
		"the tests are cancelled":       {[][]workflowRun{{own, tests("cancelled")}}, false},
		"one of two workflows fails":    {[][]workflowRun{{own, tests("success"), runOf(49, "shipping rates.yml", "this", "failure")}}, false},
		"the path names the branch":     {[][]workflowRun{{own, runOf(51, "test.yml@main", "this", "failure")}}, false},
		"the list is out of date":       {[][]workflowRun{{}, {earlier("success")}, {own, tests("failure"), earlier("success")}}, false},
		"this commit repairs the tests": {[][]workflowRun{{own, tests("success"), earlier("failure")}}, true},
		"a filter skips broken tests":   {[][]workflowRun{{own, earlier("")}, {own, earlier("failure")}}, false},
		"only a newer commit passes":    {[][]workflowRun{{runOf(60, "test.yml", "newer", "success"), own, tests("failure")}}, false},
		"a deleted workflow has failed": {[][]workflowRun{{own, runOf(40, "deleted.yml", "older", "failure")}}, true},
		"an ignored workflow fails":     {[][]workflowRun{{own, runOf(51, "docs.yml", "this", "failure")}}, true},
		"a second environment waits":    {[][]workflowRun{{own, runOf(51, "staging.yml", "this", "")}}, true},
		"the API refuses":               {nil, false},
	} {
		t.Run(name, func(t *testing.T) {
			var asked atomic.Int64
			api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				assert.Equal(t, "/repos/acme/shop/actions/runs?event=push&per_page=100&branch=main", r.URL.String())
				assert.Equal(t, "Bearer token", r.Header.Get("Authorization"))
				if n := int(asked.Add(1)); n <= len(c.answers) {
					assert.NoError(t, json.NewEncoder(w).Encode(map[string][]workflowRun{"workflow_runs": c.answers[n-1]}))
					return
				}
				w.WriteHeader(http.StatusForbidden)
			}))
			defer api.Close()

			cmd := exec.Command("bash", "-ec", "sleep() { :; }\n"+jobs["tests"].Steps[1].Run)
			cmd.Dir = repositoryWithWorkflows(t)
			cmd.Env = []string{
				"PATH=" + filepath.Dir(programs.Find(t, "jq")) + ":" + os.Getenv("PATH"), "IGNORED_WORKFLOWS=codeql.yml docs.yml", "GH_TOKEN=token",
				"GITHUB_API_URL=" + api.URL, "GITHUB_REPOSITORY=acme/shop", "GITHUB_REF_NAME=main", "GITHUB_SHA=this", "GITHUB_RUN_ID=20000000050",
			}
			out, err := cmd.CombinedOutput()
			assert.Equal(t, c.ships, err == nil, "%s", out)
			assert.EqualValues(t, max(len(c.answers), 1), asked.Load(), "%s", out)
		})
	}
}

func repositoryWithWorkflows(t *testing.T) string {
	dir := t.TempDir()
	ship := read(t, dir, write(t, dir, plainJob(GitHub))[Written][0])
	for name, content := range map[string][]byte{"staging.yml": ship, "test.yml": nil, "docs.yml": nil, "shipping rates.yml": nil} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, ".github/workflows", name), content, 0o644))
	}
	return dir
}
