// Completion of names in a shell: asked of the fleet, briefly and silently.

package cli

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/runner"
)

// completionTime is how long a person who pressed Tab waits at most.
const completionTime = 300 * time.Millisecond

func (a *app) completeRun(c *cobra.Command, given []string, _ string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if len(given) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	l := suggest(c, a, func(c *client.Client, ctx context.Context) (runner.RunListDocument, error) {
		return c.Runs(ctx, client.RunFilter{Page: client.Page{Limit: 50}})
	})
	if len(l.Runs) == 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	var out []cobra.Completion
	for _, r := range l.Runs {
		out = append(out, cobra.CompletionWithDesc(r.ID, clean(r.Name+" "+string(r.State))))
	}
	return out, cobra.ShellCompDirectiveNoFileComp | cobra.ShellCompDirectiveKeepOrder
}

// completeRunJob completes RUN and then JOB.
func (a *app) completeRunJob(c *cobra.Command, given []string, typed string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if len(given) == 0 {
		return a.completeRun(c, given, typed)
	}
	if len(given) > 1 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	d := suggest(c, a, func(c *client.Client, ctx context.Context) (runner.RunDocument, error) { return c.Run(ctx, given[0]) })
	var out []cobra.Completion
	for _, j := range d.Jobs {
		out = append(out, cobra.CompletionWithDesc(clean(j.Name), string(j.State)))
	}
	return out, cobra.ShellCompDirectiveNoFileComp | cobra.ShellCompDirectiveKeepOrder
}

func (a *app) completeAgent(c *cobra.Command, given []string, _ string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if len(given) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	l := suggest(c, a, (*client.Client).Agents)
	var out []cobra.Completion
	for _, x := range l.Agents {
		out = append(out, cobra.CompletionWithDesc(x.ID, string(x.State)))
	}
	return out, cobra.ShellCompDirectiveNoFileComp
}

// completeFlag offers fixed values of a flag.
func completeFlag(c *cobra.Command, name string, values []string) {
	_ = c.RegisterFlagCompletionFunc(name, cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp)) // fails only for a flag that does not exist
}

// suggest reads a document for a completion. It is the zero one if no daemon answers at once.
func suggest[T any](c *cobra.Command, a *app, m method[T]) T {
	ctx := c.Context()
	if ctx == nil {
		ctx = context.Background()
	}
	ctx, cancel := context.WithTimeout(ctx, completionTime)
	defer cancel()
	doc, _ := call(ctx, a, m)
	return doc
}
