// This file implements forgeyard build logs: the logs of a build's run.

package deliverycmd

import (
	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/source/model"
)

// buildLogsCommand adapts a new instance of the `run logs` command, so that it takes a build instead of a run.
func (a *app) buildLogsCommand(c *cobra.Command) *cobra.Command {
	showRun := c.RunE
	c.Use, c.Short, c.Args, c.ValidArgsFunction = "logs BUILD [JOB]", "Show the logs of a build's jobs", shell.Args(1, 2, "BUILD [JOB]"), nil
	c.Long = "Show the output of a build's jobs, or of one, as `forgeyard run logs` does. -f first waits until the build has a run."
	c.Example = "  forgeyard build logs acme/shop#12\n  forgeyard build logs -f acme/shop#12 test"
	c.RunE = func(c *cobra.Command, given []string) error {
		b, err := a.readBuild(c, given[0])
		if follow, _ := c.Flags().GetBool("follow"); follow && err == nil {
			b, err = a.awaitBuild(c, b, func(b model.Build) string {
				if b.Run != "" {
					return ""
				}
				return unfinished(b)
			})
		}
		if err != nil {
			return err
		}
		if b.Run == "" {
			return errNotBuilt.Because("build %s is %s, and has no run", buildName(b), b.State).Hinted("see: forgeyard build why %s", buildName(b))
		}
		return showRun(c, append([]string{b.Run}, given[1:]...))
	}
	return c
}

func (a *app) readBuild(c *cobra.Command, given string) (model.Build, error) {
	id, err := a.findBuild(c.Context(), given)
	if err != nil {
		return model.Build{}, err
	}
	return shell.Call1(c.Context(), a.App, (*client.Client).Build, id)
}
