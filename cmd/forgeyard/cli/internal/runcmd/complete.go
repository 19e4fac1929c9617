// This file completes names in a shell. It queries the fleet with a short timeout, and prints no errors.

package runcmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

func (a *app) completeRun(c *cobra.Command, given []string, _ string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if len(given) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	l := shell.Suggest(c, a.App, func(c *client.Client, ctx context.Context) (model.RunListDocument, error) {
		return c.Runs(ctx, client.RunFilter{Page: client.Page{Limit: 50}})
	})
	if len(l.Runs) == 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	var out []cobra.Completion
	for _, r := range l.Runs {
		out = append(out, cobra.CompletionWithDesc(r.ID, shell.Clean(r.Name+" "+string(r.State))))
	}
	return out, cobra.ShellCompDirectiveNoFileComp | cobra.ShellCompDirectiveKeepOrder
}

// completeRunJob provides shell completion for the arguments RUN and JOB.
func (a *app) completeRunJob(c *cobra.Command, given []string, typed string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if len(given) == 0 {
		return a.completeRun(c, given, typed)
	}
	if len(given) > 1 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	d := shell.Suggest(c, a.App, func(c *client.Client, ctx context.Context) (model.RunDocument, error) { return c.Run(ctx, given[0]) })
	var out []cobra.Completion
	for _, j := range d.Jobs {
		out = append(out, cobra.CompletionWithDesc(shell.Clean(j.Name), string(j.State)))
	}
	return out, cobra.ShellCompDirectiveNoFileComp | cobra.ShellCompDirectiveKeepOrder
}

func (a *app) completeAgent(c *cobra.Command, given []string, _ string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if len(given) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	l := shell.Suggest(c, a.App, (*client.Client).Agents)
	var out []cobra.Completion
	for _, x := range l.Agents {
		out = append(out, cobra.CompletionWithDesc(x.ID, string(x.State)))
	}
	return out, cobra.ShellCompDirectiveNoFileComp
}
