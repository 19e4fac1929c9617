// Which commit a job has, and which pipelines may ship.

package servicecmd

import (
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
		"none":           {noCommit, gitlab, nil},
	} {
		got, err := commitOf(c.flag, func(name string) string { return c.variables[name] })
		require.NoError(t, err, name)
		require.Equal(t, c.want, got, name)
	}
	_, err := commitOf(a[:7], func(string) string { return "" })
	require.ErrorContains(t, err, "not the full hash")
}

func TestOnlyAnOlderPipelineOfAnotherCommitIsOvertaken(t *testing.T) {
	plan := release.ShipmentPlan{Current: []release.CommittedVersion{{Commit: release.Commit{ID: "live", Pipeline: 10, Repository: "shop"}}}}
	for commit, refused := range map[release.Commit]bool{
		{ID: "old", Pipeline: 9, Repository: "shop"}:  true,
		{ID: "new", Pipeline: 11, Repository: "shop"}: false,
		{ID: "live", Pipeline: 9, Repository: "shop"}: false,
		{ID: "old", Pipeline: 9, Repository: "moved"}: false,
		{ID: "old", Repository: "shop"}:               false,
	} {
		require.Equal(t, refused, checkCommit(&commit, "shop/production", plan) != nil, "%+v", commit)
	}
}
