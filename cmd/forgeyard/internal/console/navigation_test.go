// This file tests which entries the navigation and the start page show first.

package console

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	source "github.com/forgeyard/forgeyard/roles/source/model"
)

func TestNavigationCollapsesUnusedSections(t *testing.T) {
	const first, builds = "Home, Environments, Releases, Secrets, Audit, ", "Builds, Repositories, Runs, Agents, Queues, "
	for _, c := range []struct {
		path       string
		usesBuilds bool
		want       string
	}{
		{"/console/", false, first + "Builds, Cluster"},
		{"/console/environments/shop/production", true, first + builds + "Cluster"},
		{"/console/agents", false, first + builds + "Cluster"},
		{"/console/quorum", false, first + "Builds, Overview, Members, Leadership, Roles and epochs, Quorum, Replication lag, Actors, " +
			"Policy modules, Cluster maintenance, Recovery"},
	} {
		entries := navigation(c.path, c.usesBuilds)
		require.Len(t, entries, len(sections()), "every section keeps its key")
		var shown []string
		for _, e := range entries {
			if !e.Hidden {
				shown = append(shown, e.Title)
			}
		}
		require.Equal(t, c.want, strings.Join(shown, ", "), c.path)
	}
}

func TestHomePageOmitsEmptyLists(t *testing.T) {
	environments, builds := []model.Environment{{Name: "shop/production"}}, []source.Build{{Title: "Add coupons"}}
	render := func(page homePage) string {
		var html strings.Builder
		require.NoError(t, templates()["home"].ExecuteTemplate(&html, "content", view{Data: page}))
		return html.String()
	}
	require.NotRegexp(t, "Builds|Runs", render(homePage{Environments: environments}))
	require.NotContains(t, render(homePage{Builds: builds}), "Environments")
	require.Regexp(t, "(?s)shop/production.*Add coupons", render(homePage{Environments: environments, Builds: builds}))
}
