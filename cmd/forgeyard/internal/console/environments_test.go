// This file tests which information the pages of a rollout and of a build show first.

package console

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/fsm"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestRolloutPageShowsAFailedMigrationInItsOwnColumn(t *testing.T) {
	r := model.Rollout{
		State: model.Reverted, Phases: []model.PhaseStart{{Phase: model.Stage}, {Phase: model.Prepare}, {Phase: model.Before}, {Phase: model.Revert}},
		Receipt: &model.Receipt{Hosts: []model.HostOutcome{{Name: "web1", Outcome: "reverted", Detail: "before: exit status 1"}, {Name: "web2", Outcome: "reverted"}}},
	}
	rows := hostRows(r, []model.Step{model.Staged, model.Prepared, model.Ready, model.Applied})
	require.Equal(t, []progress{passed, passed, stopped, notReached}, rows[0].Cells)
	require.Equal(t, []progress{passed, passed, notReached, notReached}, rows[1].Cells)
}

func TestRolloutPageShowsWarningsAndAFailureAfterGoingLive(t *testing.T) {
	r := model.Rollout{State: model.Live, WatchFailure: "web1: exit status 7", WatchFailureHost: "web1", Receipt: &model.Receipt{
		Warning: "the VOLUME /data is not kept", Hosts: []model.HostOutcome{{Name: "web1", Outcome: "committed"}, {Name: "web2", Outcome: "committed"}},
	}}
	page := environmentPage{Environment: model.Environment{Name: "shop/staging"}, Rollout: &r, Steps: []model.Step{model.Committed}}
	page.Rows = hostRows(r, page.Steps)
	page.markUndone(r)
	require.Equal(t, []progress{passed, stopped}, page.Rows[0].Cells)
	require.Equal(t, []progress{passed, notReached}, page.Rows[1].Cells)
	var html strings.Builder
	require.NoError(t, templates()["environment"].ExecuteTemplate(&html, "content", view{Data: page}))
	require.Contains(t, html.String(), "the VOLUME /data is not kept")
	require.Contains(t, html.String(), "Failed its watch</strong> web1: exit status 7")
}

func TestRunPageDefaultsToAJobThatActuallyRan(t *testing.T) {
	jobs := []*runs.Job{{Name: "notify", State: runs.JobSkipped}, {Name: "build", State: runs.JobSucceeded}}
	slices.SortStableFunc(jobs, byAttention)
	var page runPage
	page.choose(&visit{request: httptest.NewRequest(http.MethodGet, "/", nil)}, jobs)
	require.Equal(t, "build", page.Job.Name)
}

func TestPagesShowAnOutageFirst(t *testing.T) {
	e := model.Environment{Name: "shop/production", Live: &model.Rollout{State: model.Live, Version: "1"}, Health: &model.EnvironmentHealth{
		State: model.Down, Problems: []model.Problem{{Detail: "web1 is absent", Fix: "restore it: forgeyard env restore shop/production"}},
	}}
	status := health.ClusterStatus{
		Headline: health.Degraded, Reasons: []string{"context deadline exceeded"}, Findings: []health.Finding{{Down: true, Evidence: "web1 is absent"}},
	}
	for page, data := range map[string]any{
		"home":        homePage{Environments: []model.Environment{e}},
		"environment": environmentPage{Environment: e, Rollout: e.Live, History: model.RolloutList{Rollouts: []model.Rollout{*e.Live}}},
		"members":     nil,
	} {
		var html strings.Builder
		require.NoError(t, templates()[page].ExecuteTemplate(&html, "layout", view{Status: status, Data: data}))
		_, first, _ := strings.Cut(html.String(), `class="banner bad" role="alert" hidden`)
		require.Regexp(t, `(?is)banner bad.*down.*web1 is absent.*DEGRADED.*<details>.*context deadline exceeded`, first, page)
		require.NotContains(t, first, ">live<", page)
		require.Equal(t, 1, strings.Count(first, "DEGRADED"), page)
	}
}

func TestMemberWithAFindingIsNotShownAsHealthy(t *testing.T) {
	m := health.MemberRow{Name: "a", Health: health.MemberHealthy, State: fsm.Active}
	s := health.ClusterStatus{Findings: []health.Finding{{Subject: "a", Severity: health.SeverityWarning, Summary: "a is slow", Evidence: "600 ms"}}}
	var html strings.Builder
	require.NoError(t, templates()["members"].ExecuteTemplate(&html, "content", view{Status: s, Data: []memberCard{{MemberRow: m}}}))
	require.Contains(t, html.String(), "a is slow: 600 ms")
	require.NotContains(t, html.String(), "healthy")
}
