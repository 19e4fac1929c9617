// This file tests that releases are built on trusted agents, and that a build reports it if an untrusted agent was used.

package builds

import (
	"context"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// agentsOf maps the jobs that a build has started to their agents.
func (w *world) agentsOf(b model.Build) map[string]string {
	agents := map[string]string{}
	for _, s := range w.startsOf(b) {
		agents[s.job] = s.agent
	}
	return agents
}

// requireExposed asserts that build b has created a release, and that both the build and doctor warn that untrusted agents may have built it.
func (w secretWorld) requireExposed(b model.Build, why string) {
	w.t.Helper()
	require.Len(w.t, b.Releases, 1)
	require.Equal(w.t, "plain", w.agentsOf(b)["build"])
	require.Regexp(w.t, `^build may run .*FY-SRC-025.*`+why, strings.Join(b.Warnings, "\n"))
	w.Await("doctor warns", func() bool {
		<-time.After(2 * time.Second)
		return strings.Contains(w.answer("/v1/cluster/doctor"), model.CodeExposed)
	})
}

func TestReleaseIsBuiltOnTheTrustedAgent(t *testing.T) {
	sample.Long(t)
	inSecretWorld(t, func(t *testing.T, w secretWorld) {
		w.agent("plain", func(cfg *runner.AgentConfig) { cfg.Labels = []string{"gpu"} })
		w.grantReleases("branch:main", "tag:v*")
		first := w.reaches(w.push(trunk, pushes.Files{buildFile: releasing}), model.Succeeded)
		w.requireExposed(first, "no trusted agent")

		t.Log("a rerun of another job does not release what the plain agent has built")
		w.trust("vault", true)
		vault := w.agent("vault", nil)
		w.Await("the trusted agent connects", func() bool { return w.count(`SELECT count(*) FROM forge.agents`) == 2 })
		const beside = "  lint: {argv: [lint]}\nrelease:"
		// Make the repository look as if an earlier Forgeyard release had added it.
		_, err := w.sql.Exec(t.Context(), `UPDATE forge.repositories SET rights = rights - 'prefer_trusted'`)
		require.NoError(t, err)
		older := w.reaches(w.push(trunk, pushes.Files{buildFile: strings.Replace(releasing, "release:", beside, 1)}), model.Succeeded)
		w.requireExposed(older, "repo set acme/shop --require-trusted")
		w.grant(model.RightsRequest{RequireTrusted: new(true)})
		w.via.Call(http.MethodPost, "/v1/builds/"+older.ID+"/rerun", runs.RerunRequest{Jobs: []string{"lint"}}, nil)
		again := w.reaches(older.Commit, model.Succeeded)
		require.Equal(t, map[string]string{"lint": "plain", "build": "vault"}, w.agentsOf(again))
		require.Empty(t, again.Warnings)

		t.Log("a tag without a right to secrets still releases")
		w.requireExposed(w.reaches(w.push("refs/tags/v1.0.0", nil), model.Succeeded),
			`repo set acme/shop --add --secrets 'tag:v\*'`)

		t.Log("a job whose label the trusted agent lacks waits only if trust is required")
		commit := w.push(trunk, pushes.Files{buildFile: strings.Replace(releasing, "argv: [build]", "argv: [build], labels: gpu", 1)})
		w.Await("build why names the trusted agent", func() bool { return strings.Contains(w.why("main").Message, "trusted agent") })
		w.act(w.reaches(commit, model.Running), "cancel")
		w.reaches(commit, model.Cancelled)
		_, err = w.sql.Exec(t.Context(), `UPDATE forge.repositories SET rights = rights || '{"prefer_trusted": true}'`)
		require.NoError(t, err)
		w.grant(model.RightsRequest{RequireTrusted: new(false)})
		w.requireExposed(w.reaches(w.push(trunk, nil), model.Succeeded), "no trusted agent")

		t.Log("a protected job waits for a trusted agent that is away")
		vault.Stop()
		commit = w.push(trunk, pushes.Files{buildFile: releasing})
		w.Await("build why names the agent", func() bool {
			return strings.Contains(w.why("main").Message, "waits for a trusted agent, such as vault")
		})
		vault.Start()
		last := w.reaches(commit, model.Succeeded)
		require.Equal(t, map[string]string{"test": "plain", "build": "vault"}, w.agentsOf(last))
		require.Empty(t, last.Warnings)
		w.Await("doctor is content", func() bool {
			<-time.After(2 * time.Second)
			return !strings.Contains(w.answer("/v1/cluster/doctor"), model.CodeExposed)
		})
	})
}

func TestAgentThatBecomesTrustedDiscardsItsCaches(t *testing.T) {
	sample.Long(t)
	inSecretWorld(t, func(t *testing.T, w secretWorld) {
		var dir string
		w.agent("agent", func(cfg *runner.AgentConfig) {
			dir = cfg.Dir
			noting := cfg.Executor
			cfg.Executor = runner.ExecutorFunc(func(ctx context.Context, task runner.Task, log io.Writer) runner.Exit {
				defer os.WriteFile(filepath.Join(task.Dir, "deps", "left-"+task.Env["FORGEYARD_BUILD"]), nil, 0o600)
				return noting.Run(ctx, task, log)
			})
		})
		cached := func() string {
			b := w.reaches(w.push(trunk, pushes.Files{buildFile: "jobs: {build: {argv: [build], cache: [deps]}}"}), model.Succeeded)
			return strings.Join(w.startsOf(b)[0].files, " ")
		}
		cached()
		require.Contains(t, cached(), "deps/left-1")
		w.trust("agent", true)
		require.NotContains(t, cached(), "deps/")
		left, err := filepath.Glob(filepath.Join(dir, "cache", "*", "left-1"))
		require.NoError(t, err)
		require.Empty(t, left)
		w.trust("agent", true) // Trust the agent again, as each `fleet apply` does.
		require.Contains(t, cached(), "deps/left-3")
	})
}
