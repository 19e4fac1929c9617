// This file implements forgeyard run cancel, which cancels a run or one of its jobs.

package runcmd

import (
	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
)

func (a *app) runCancelCommand() *cobra.Command {
	var reason string
	c := &cobra.Command{
		Use: "cancel RUN [JOB]", Short: "Cancel a run, or one of its jobs", Args: shell.Args(1, 2, "RUN [JOB]"),
		Long: "Cancel a run, or one of its jobs. Waiting jobs are cancelled at once; " +
			"running jobs are asked to stop, and killed\nif they do not. Repeating the command does no harm.",
		ValidArgsFunction: a.completeRunJob,
		RunE: func(c *cobra.Command, given []string) error {
			id, err := a.RunID(c.Context(), given[0])
			if err != nil {
				return err
			}
			job := ""
			if len(given) == 2 {
				d, err := a.run(c.Context(), id)
				if err != nil {
					return err
				}
				j, err := jobOf(d, given[1])
				if err != nil {
					return err
				}
				job = j.Name
			}
			d, err := a.cancelRun(c.Context(), id, job, reason)
			if err == nil && a.Waits(c) {
				d, err = a.await(c.Context(), d, job)
			}
			if err != nil {
				return err
			}
			return a.Print(shell.Result{Doc: d, Names: []string{"run/" + d.ID}, Draw: func(p *shell.Painter) {
				what := "run " + d.ID
				if job != "" {
					what = "job " + job + " of " + what
				}
				p.Line("requested the cancellation of %s", what)
				p.Line("it is %s, %d of %d jobs have ended", runStateCell(p, string(d.State)), d.Counts.Total()-d.Counts.Open(), d.Counts.Total())
				if d.Counts.Open() > 0 {
					p.Line("next: forgeyard run show %s", d.ID)
				}
			}})
		},
	}
	c.Flags().StringVar(&reason, "reason", "", "why, for the record")
	return shell.WaitFlags(c, "wait until the jobs have stopped")
}
