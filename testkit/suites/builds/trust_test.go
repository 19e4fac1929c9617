// This file tests that only a repository's stored rights, and never its build file, grant secrets, releases, submodules
// and agents.

package builds

import (
	"fmt"
	"net/http"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

const greedy = `
queue: urgent
jobs:
  build: {argv: [build], secrets: [TOKEN], env: {FORGEYARD_REF: refs/heads/main}, outputs: [{name: app, path: app}]}
release: {project: shop, files: build/app, promote: staging}
`

func TestBuildsNeedRightsForSecretsReleasesAndTrustedAgents(t *testing.T) {
	sample.Long(t)
	inWorld(t, options{}, func(t *testing.T, w *world) {
		secrets := filepath.Dir(w.secret("secrets/TOKEN", "the secret value").Name)
		w.agent("trusted", func(cfg *runner.AgentConfig) { cfg.SecretsDir = secrets })
		w.grantReleases("branch:main", "tag:v*")
		w.grant(model.RightsRequest{Submodules: &[]string{"acme/lib"}})
		listed, foreign := w.newRepo("acme/lib"), w.newRepo("acme/payroll")
		main := w.reaches(w.push(trunk, pushes.Files{
			buildFile: greedy, "lib": pushes.Submodule(listed.Commit(trunk, "", pushes.Files{"lib.c": ""})), "loot": pushes.Submodule(foreign.Commit(trunk, "", pushes.Files{"salaries": ""})),
			".gitmodules": fmt.Sprintf("[submodule \"a\"]\npath = lib\nurl = ../lib.git\n[submodule \"b\"]\npath = loot\nurl = %s\n", foreign.Dir),
		}), model.Succeeded)
		require.Equal(t, "the secret value", w.startsOf(main)[0].env["TOKEN"])
		require.Len(t, main.Releases, 1)

		untrusted := func(b model.Build, agent string) {
			t.Helper()
			s := w.startsOf(b)[0]
			require.Equal(t, agent, s.agent)
			require.NotContains(t, s.env, "TOKEN")
			require.Equal(t, string(b.Ref), s.env["FORGEYARD_REF"])
			require.Equal(t, []string{buildFile, ".gitmodules", "lib/lib.c"}, s.files)
			require.Empty(t, b.Releases)
			require.Zero(t, w.count(`SELECT count(*) FROM forge.runs WHERE queue <> 'default'`))
		}
		branch := w.push("refs/heads/v2", nil) // A branch must not get the right to release just because its name matches the pattern for release tags.
		w.reaches(branch, model.Running)
		<-time.After(3 * time.Second)
		require.Equal(t, "job build: its build has no right to secrets, and every matching agent holds secrets", w.why("v2").Message)
		w.agent("plain", nil)
		untrusted(w.reaches(branch, model.Succeeded), "plain")
		require.Len(t, w.builds(branch)[0].Warnings, 4, "the queue, the secret, the release and the submodule")

		refused := w.openPull("main", true, nil)
		w.reaches(refused, model.Declined)
		require.Contains(t, w.shows(refused, "forgeyard/pull_request", model.StatusError).Description, "no pool")

		w.via.Call(http.MethodPost, "/v1/agents/sandbox/pool", runs.PoolRequest{Pool: "forks"}, nil)
		w.grant(model.RightsRequest{ForkPool: new("forks")})
		approved := w.reaches(w.openPull("main", true, nil), model.Waiting)
		require.Equal(t, model.CauseApproval, w.why("pull/1").Cause)
		w.act(approved, "approve")
		w.reaches(approved.Commit, model.Running)
		require.Equal(t, "job build: no agent is in the pool forks", w.why("pull/1").Message)
		labels := []string{"a"}
		sandbox := w.agent("sandbox", func(cfg *runner.AgentConfig) { cfg.Labels = labels })
		untrusted(w.reaches(approved.Commit, model.Succeeded), "sandbox")

		next := w.reaches(w.openPull("main", true, nil), model.Waiting) // The approval applied only to the earlier commit.
		w.shows(next.Commit, "forgeyard/pull_request", model.StatusPending)
		w.act(next, "cancel")
		require.Empty(t, w.startsOf(w.reaches(next.Commit, model.Declined)))
		w.act(next, "rerun")
		w.act(w.reaches(next.Commit, model.Waiting), "cancel")

		sandbox.Stop()
		labels = []string{"gpu"}
		sandbox.Start()
		wanted := w.push(trunk, pushes.Files{buildFile: "jobs: {test: {argv: [test], labels: gpu}}"})
		b := w.reaches(wanted, model.Running)
		<-time.After(5 * time.Second)
		require.Empty(t, w.startsOf(b), "the agent has left its pool")
		w.via.Call(http.MethodPost, "/v1/agents/sandbox/pool", runs.PoolRequest{}, nil)
		w.reaches(wanted, model.Succeeded)
		require.Contains(t, w.reaches(w.push(trunk, pushes.Files{buildFile: "jobs: {test: {argv: [test], labels: '@pool=forks'}}"}), model.Invalid).Reason, "labels")
	})
}

func TestOversizedRepositoryFailsWithoutAffectingOthers(t *testing.T) {
	sample.Long(t)
	inWorld(t, options{}, func(t *testing.T, w *world) {
		w.agent("agent", nil)
		files := pushes.Files{buildFile: oneJob}
		for i := range maxEntries {
			files[fmt.Sprint("file-", i)] = ""
		}
		huge := w.add("acme/huge").Commit(trunk, "", files)
		w.hook("acme/huge", hookSecret)
		small := w.push(trunk, pushes.Files{buildFile: oneJob})
		require.Contains(t, w.reaches(huge, model.Failed).Reason, "more than 50 files")
		w.shows(huge, "forgeyard/push", model.StatusFailure)
		w.reaches(small, model.Succeeded)
	})
}
