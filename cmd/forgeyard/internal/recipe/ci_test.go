// This file tests when and where the jobs of the recipes for CI systems run.

package recipe

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"
)

func plainJob(system CISystem) CI {
	return CI{System: system, Environment: "shop/live", Servers: []string{"a.example.org"}, Branch: "main", Architecture: AMD64}
}

// job holds the fields that the tests read from a job of either CI system.
type job struct {
	Stage, Needs string
	Tags         []string
	RunsOn       string `yaml:"runs-on"`
	Steps        []struct{ Run string }
}

func jobsOf(t *testing.T, c CI) map[string]job {
	files, err := c.Files(nil)
	require.NoError(t, err)
	var file struct {
		Jobs map[string]job
		Ship job
	}
	require.NoError(t, yaml.Unmarshal(files[0].Content, &file))
	if c.System == GitLab {
		return map[string]job{"ship": file.Ship}
	}
	return file.Jobs
}

func TestGitLabDeployJobRunsAfterTheTests(t *testing.T) {
	for pipeline, want := range map[string]string{
		"":                                      "deploy",
		"---\n":                                 "deploy",
		"[stages]":                              "deploy",
		"tests: {script: [make]}":               "deploy",
		"stages: [test, deploy, smoke]":         "deploy",
		"stages: [check, deploy]":               "deploy",
		"stages: [build, test]":                 ".post",
		"stages: [check]":                       ".post",
		"stages: [build, deploy, tests]":        ".post",
		"stages: [deploy, test]":                ".post",
		"stages: [[build, test]]":               ".post",
		"\ufeffstages:\r\n  - test\r\n":         ".post",
		"spec: {}\n---\nstages: [test]":         ".post",
		".s: &s [test, deploy]\nstages: *s":     "deploy",
		"a: !reference [.b, c]\nstages: [test]": ".post",
	} {
		c := plainJob(GitLab)
		c.Pipeline = []byte(pipeline)
		assert.Equal(t, want, jobsOf(t, c)["ship"].Stage, pipeline)
	}
}

func TestGitLabRecipeWarnsIfTheExistingPipelineLacksTheDeployJob(t *testing.T) {
	c := plainJob(GitLab)
	usual := c.Next(".")
	c.Pipeline = []byte("tests: {script: [make]}")
	assert.Contains(t, c.Next(".")[0].Purpose, "has no job ship")
	assert.Equal(t, usual, c.Next("/tmp/job"))
	c.Pipeline = []byte("ship: {script: [make]}")
	assert.Equal(t, usual, c.Next("."))
}

func TestGeneratedCIJobRunsOnTheServersCPUArchitecture(t *testing.T) {
	github, gitlab := plainJob(GitHub), plainJob(GitLab)
	assert.Equal(t, "ubuntu-latest", jobsOf(t, github)["ship"].RunsOn)
	assert.Empty(t, jobsOf(t, gitlab)["ship"].Tags, "a tag would exclude the runners of a GitLab of the user's own")
	github.Architecture, gitlab.Architecture = ARM64, ARM64
	assert.Equal(t, "ubuntu-24.04-arm", jobsOf(t, github)["ship"].RunsOn)
	assert.Equal(t, []string{"saas-linux-small-arm64"}, jobsOf(t, gitlab)["ship"].Tags)
}

func TestCIJobSuggestsARunnerOnAnArchitectureMismatch(t *testing.T) {
	daemon := httptest.NewServer(http.NotFoundHandler())
	defer daemon.Close()
	for _, system := range []CISystem{GitHub, GitLab} {
		wrong, right := plainJob(system), plainJob(system)
		right.Architecture = ARM64
		cmd := exec.Command("sh", "-ec", wrong.Script())
		cmd.Dir, cmd.Env = t.TempDir(), []string{"PATH=" + os.Getenv("PATH"), "FORGEYARD_ENDPOINTS=" + daemon.URL, "FORGEYARD_TOKEN=token"}
		out, err := cmd.CombinedOutput()
		assert.Error(t, err)
		assert.Contains(t, string(out), "404")
		assert.Contains(t, string(out), "If the server is arm64, the job ship needs "+right.Runner())
		assert.NoFileExists(t, filepath.Join(cmd.Dir, "forgeyard"))
	}
}

func TestCIJobNeedsNoCACertificateIfItConnectsThroughTheConsoleDomain(t *testing.T) {
	for _, system := range []CISystem{GitHub, GitLab} {
		c := plainJob(system)
		c.Console = "console.example.org"
		assert.ErrorContains(t, c.Check(), "either --console")
		c.Servers = nil
		assert.NoError(t, c.Check())
		assert.Contains(t, jobsOf(t, c), "ship")
		files, err := c.Files(nil)
		assert.NoError(t, err)
		all := fmt.Sprintf("%s %v", files[0].Content, c.Next("."))
		assert.Contains(t, all, `FORGEYARD_ENDPOINTS: "https://console.example.org"`)
		assert.NotRegexp(t, `CA_BASE64|ca\.crt|7480`, all)
		c.Console = "https://console.example.org"
		assert.ErrorContains(t, c.Check(), "without a scheme")
	}
}
