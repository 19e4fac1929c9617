// This file implements forgeyard run rerun, which repeats a finished run or some of its jobs.

package runcmd

import (
	"cmp"
	"context"

	"github.com/oklog/ulid/v2"
	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

func (a *app) rerunCommand() *cobra.Command {
	var which model.RerunRequest
	var key string
	var after afterSubmission
	c := &cobra.Command{
		Use: "rerun RUN [--failed | --job NAME]", Short: "Run a finished run again, or only its failed jobs", Args: shell.Args(1, 1, "RUN"),
		Long: "Make a new run from a finished one, with the same source. With --failed or --job only those jobs run again, and the jobs\n" +
			"that wait for them; the others keep their results, logs and outputs.",
		Example:           "  forgeyard run rerun 01JDVW --failed --follow\n  forgeyard run rerun 01JDVW --job 'test (linux)'",
		ValidArgsFunction: a.completeRun,
		RunE: func(c *cobra.Command, given []string) error {
			if err := after.read(a.App, c); err != nil {
				return err
			}
			id, err := a.RunID(c.Context(), given[0])
			if err != nil {
				return err
			}
			key := cmp.Or(key, ulid.Make().String()) // Always use an idempotency key, so that a retry at another daemon does not run the jobs twice.
			d, err := shell.Call(c.Context(), a.App, func(fleet *client.Client, ctx context.Context) (model.RunDocument, error) {
				return fleet.RerunRun(ctx, key, id, which)
			})
			if err != nil {
				return err
			}
			var repeated []string
			for _, j := range d.Jobs {
				if j.ReusedFrom == "" {
					repeated = append(repeated, j.Name)
				}
			}
			if which.Partial() {
				a.Note("%d of %d jobs run again; the others keep their results", len(repeated), len(d.Jobs))
			}
			return a.submitted(c.Context(), d, repeated, after)
		},
	}
	shell.RerunFlags(c, &which)
	c.Flags().StringVar(&key, "idempotency-key", "", "repeating the command with this key returns the same run")
	after.register(c)
	return c
}
