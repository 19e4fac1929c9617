// This file lets a shell complete the names of environments, versions, snapshots and hosts.

package servicecmd

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// offeredVersions is how many of a project's newest versions the shell offers.
const offeredVersions = 100

// A lister returns the names that fit in one place of a command line. `first` is the command's first argument, or "".
type lister func(c *cobra.Command, first string) []cobra.Completion

// CompleteNames gives each command below root the completions for the placeholders of its usage line, such as ENV, and
// for the flags that take such names. It leaves a command's own completion of its arguments alone.
func CompleteNames(base *shell.App, root *cobra.Command) {
	a := &app{App: base}
	listers := map[string]lister{
		"ENV": a.listEnvironments, "PROJECT": a.listProjects, "VERSION": a.listVersions,
		"SNAPSHOT": a.listSnapshotIDs, "HOST": a.listHosts,
	}
	flags := map[string]map[string]string{
		"env rollback": {"to": "VERSION"}, "env undo": {"to": "VERSION"}, "env move": {"to": "HOST"},
		"env restore":   {"to": "HOST", "from": "ENV", "version": "VERSION"},
		"env replicate": {"version": "VERSION"},
	}
	var walk func(c *cobra.Command)
	walk = func(c *cobra.Command) {
		for _, child := range c.Commands() {
			walk(child)
		}
		var places []lister
		for _, word := range strings.Fields(c.Use)[1:] {
			if strings.HasPrefix(word, "-") {
				break
			}
			places = append(places, listers[strings.Trim(word, "[]")])
		}
		if c.ValidArgsFunction == nil && slices.ContainsFunc(places, func(l lister) bool { return l != nil }) {
			c.ValidArgsFunction = completeArguments(places)
		}
		for _, flag := range []string{"env", "app"} {
			if c.Flags().Lookup(flag) != nil && strings.Contains(c.Flags().Lookup(flag).Usage, "`environment`") {
				_ = c.RegisterFlagCompletionFunc(flag, listers["ENV"].complete) // The flag exists.
			}
		}
		for flag, kind := range flags[strings.TrimPrefix(c.CommandPath(), root.Name()+" ")] {
			_ = c.RegisterFlagCompletionFunc(flag, listers[kind].complete) // A test shows that the flag exists.
		}
	}
	walk(root)
}

func completeArguments(places []lister) cobra.CompletionFunc {
	return func(c *cobra.Command, given []string, typed string) ([]cobra.Completion, cobra.ShellCompDirective) {
		if len(given) >= len(places) || places[len(given)] == nil {
			return nil, cobra.ShellCompDirectiveDefault // Such an argument may be a file.
		}
		return places[len(given)].complete(c, given, typed)
	}
}

func (l lister) complete(
	c *cobra.Command, given []string, typed string,
) ([]cobra.Completion, cobra.ShellCompDirective) {
	isOther := func(name cobra.Completion) bool { return !strings.HasPrefix(name, typed) }
	return slices.DeleteFunc(l(c, shell.First(given)), isOther),
		cobra.ShellCompDirectiveNoFileComp | cobra.ShellCompDirectiveKeepOrder
}

func offer(name string, description ...string) cobra.Completion {
	return cobra.CompletionWithDesc(shell.Clean(name), strings.TrimSpace(shell.Clean(strings.Join(description, " "))))
}

func (a *app) listEnvironments(c *cobra.Command, _ string) (names []cobra.Completion) {
	for _, e := range shell.Suggest(c, a.App, (*client.Client).Environments).Environments {
		names = append(names, shell.Clean(e.Name))
	}
	return names
}

func (a *app) listProjects(c *cobra.Command, _ string) (names []cobra.Completion) {
	for _, environment := range a.listEnvironments(c, "") {
		project, _, _ := strings.Cut(environment, "/")
		names = append(names, project)
	}
	return slices.Compact(names)
}

func (a *app) listHosts(c *cobra.Command, _ string) (names []cobra.Completion) {
	for _, h := range shell.Suggest(c, a.App, (*client.Client).Hosts).Hosts {
		names = append(names, offer(h.Name, h.Labels...))
	}
	return names
}

// listVersions takes an environment or a project.
func (a *app) listVersions(c *cobra.Command, of string) (names []cobra.Completion) {
	project, _, _ := strings.Cut(of, "/")
	if project == "" {
		return nil
	}
	list := shell.Suggest(c, a.App, func(api *client.Client, ctx context.Context) (release.ReleaseList, error) {
		return api.Releases(ctx, project, client.Page{Limit: offeredVersions})
	})
	for _, r := range list.Releases {
		names = append(names, offer(r.Version, shell.Stamp(r.CreatedAt), r.Title))
	}
	return names
}

func (a *app) listSnapshotIDs(c *cobra.Command, environment string) (names []cobra.Completion) {
	from, _ := c.Flags().GetString("from") // It is "" for a command without that flag.
	list := shell.Suggest(c, a.App, func(api *client.Client, ctx context.Context) (model.SnapshotList, error) {
		return api.BackupSnapshots(ctx, cmp.Or(from, environment))
	})
	for _, s := range list.Snapshots {
		about := []string{shell.Stamp(s.Time), s.Version}
		if s.DiscardedBy != "" {
			about = append(about, "discarded")
		}
		names = append(names, offer(s.ID, about...))
	}
	return names
}
