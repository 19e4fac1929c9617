// This file tests reruns of some jobs of a build, conditions, and concurrency groups of builds.

package builds

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestBuildsSupportJobRerunsAndConcurrencyGroups(t *testing.T) {
	sample.Long(t)
	const file = `
concurrency: {group: ci-$FORGEYARD_REF, cancel: true}
jobs:
  build: {argv: [build], outputs: [{name: app, path: app}]}
  test: {needs: build, matrix: {n: [1, 2]}, argv: [test, "${{ matrix.n }}"]}
  lint: {argv: [fail], allow_failure: true}
  alarm: {argv: [alarm], when: failure}
release:
  - {project: shop, files: [build/app], promote: staging}`
	inWorld(t, options{}, func(t *testing.T, w *world) {
		w.agent("agent", nil)
		w.grantReleases("branch:main")
		older := w.push(trunk, pushes.Files{buildFile: file, "seconds": "600"})
		w.reaches(older, model.Running)
		beside := w.push("refs/heads/topic", pushes.Files{"seconds": "20"})
		commit := w.push(trunk, pushes.Files{"seconds": "0"})
		first := w.reaches(commit, model.Succeeded)
		require.Contains(t, w.reaches(older, model.Cancelled).Reason, "superseded by run "+first.Run)
		w.reaches(beside, model.Succeeded)
		for _, job := range []string{"lint", "alarm", "test (1)"} {
			w.shows(commit, "forgeyard/push/"+job, model.StatusSuccess)
		}

		rerun := func(path string, jobs ...string) int {
			status, _ := w.via.Ask(t.Context(), http.MethodPost, path+"/rerun", nil, runs.RerunRequest{Jobs: jobs}, nil)
			return status
		}
		require.Equal(t, http.StatusConflict, rerun("/v1/runs/"+first.Run), "only the build has the repository's rights")
		require.Equal(t, http.StatusConflict, rerun("/v1/builds/"+first.ID, "tset"))
		require.Equal(t, http.StatusCreated, rerun("/v1/builds/"+first.ID, "test (2)"))
		again := w.reaches(commit, model.Succeeded)
		starts := w.startsOf(again)
		require.Len(t, starts, 1)
		require.Equal(t, "2", starts[0].job)
		require.Contains(t, starts[0].files, "app")
		require.NotEmpty(t, again.Releases[0].Promotion, "the reused output is released")
	})
}
