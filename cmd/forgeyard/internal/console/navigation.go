// This file lists the console's sections, and collapses the rarely needed ones into a single navigation entry.

package console

import (
	"context"
	"slices"
)

// group is the name of a set of navigation sections. A collapsed group appears as one link with this name, which leads to its first section.
type group string

const (
	groupBuilds  group = "Builds"
	groupCluster group = "Cluster"
)

// section is one page of the navigation.
type section struct {
	Group            group
	Title, Path, Key string
	template         string
	load             func(*visit) any // its result is the template's .Data
}

func sections() []section {
	return []section{
		{"", "Home", "/console/", "h", "home", (*visit).home},
		{"", "Environments", "/console/environments", "v", "environments", (*visit).environments},
		{"", "Releases", "/console/releases", "e", "releases", (*visit).releases},
		{"", "Secrets", "/console/secrets", "k", "secrets", (*visit).secrets},
		{"", "Audit", "/console/audit", "a", "audit", (*visit).audit},
		{groupBuilds, "Builds", "/console/builds", "b", "builds", (*visit).builds},
		{groupBuilds, "Repositories", "/console/repositories", "s", "repositories", (*visit).repositories},
		{groupBuilds, "Runs", "/console/runs", "u", "runs", (*visit).runs},
		{groupBuilds, "Agents", "/console/agents", "x", "agents", (*visit).agents},
		{groupBuilds, "Queues", "/console/queues", "w", "queues", (*visit).queues},
		{groupCluster, "Overview", "/console/fleet", "o", "overview", (*visit).overview},
		{groupCluster, "Members", "/console/members", "m", "members", (*visit).members},
		{groupCluster, "Leadership", "/console/leadership", "l", "leadership", (*visit).leadership},
		{groupCluster, "Roles and epochs", "/console/roles", "r", "roles", (*visit).roles},
		{groupCluster, "Quorum", "/console/quorum", "q", "quorum", (*visit).quorum},
		{groupCluster, "Replication lag", "/console/lag", "p", "lag", (*visit).lag},
		{groupCluster, "Actors", "/console/actors", "t", "actors", (*visit).actors},
		{groupCluster, "Policy modules", "/console/deployments", "d", "deployments", (*visit).deployments},
		{groupCluster, "Cluster maintenance", "/console/maintenance", "n", "maintenance", (*visit).maintenance},
		{groupCluster, "Recovery", "/console/recovery", "c", "recovery", (*visit).recovery},
	}
}

// navEntry is one link of the navigation.
type navEntry struct {
	Heading          group // Heading is set on the first link of each group that is shown expanded.
	Title, Path, Key string
	Hidden           bool // A hidden entry stays in the page, so that its keyboard shortcut still works.
}

// navigation returns the navigation entries for the page at path. A group is expanded on its own pages. The group for
// builds is also expanded whenever the fleet uses builds.
func navigation(path string, usesBuilds bool) (entries []navEntry) {
	all := sections()
	unfolded := map[group]bool{"": true, groupBuilds: usesBuilds}
	if i := slices.IndexFunc(all, func(s section) bool { return s.Path == path }); i >= 0 {
		unfolded[all[i].Group] = true
	}
	for i, s := range all {
		entry := navEntry{Title: s.Title, Path: s.Path, Key: s.Key}
		switch first := i == 0 || all[i-1].Group != s.Group; {
		case first && unfolded[s.Group]:
			entry.Heading = s.Group
		case first:
			entry.Title = string(s.Group)
		default:
			entry.Hidden = !unfolded[s.Group]
		}
		entries = append(entries, entry)
	}
	return entries
}

// usesBuilds reports whether the visitor can see any repository or agent. It returns false if an API
// call fails, because the only effect is that some navigation links are collapsed.
func (v *visit) usesBuilds() bool {
	// Skip the API calls during a page's automatic refresh, which does not redraw the navigation.
	refreshing := v.request.Header.Get(refreshHeader) != ""
	if refreshing || len(v.status.PostgreSQL.Writable) == 0 {
		return false
	}
	ctx, cancel := context.WithTimeout(v.request.Context(), readTimeout)
	defer cancel()
	if list, _ := v.console.api.Repositories(ctx); len(list.Repositories) > 0 {
		return true
	}
	list, _ := v.console.api.Agents(ctx)
	return len(list.Agents) > 0
}
