// This file defines the command group forgeyard run and its subcommand list, and finds a run by its name or ID.

package runcmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/transport/shellword"
)

func (a *app) runCommand() *cobra.Command {
	c := shell.Group(&cobra.Command{
		Use: "run", Short: "Submit runs and follow their progress",
		Long: "Submit runs and follow their progress. RUN is the id of a run, a unique beginning of it, or the name of a run that\nno other recent one has.",
	})
	c.AddCommand(a.submitCommand(), a.execCommand(), a.runListCommand(), a.runShowCommand(), a.logsCommand(),
		a.runCancelCommand(), a.rerunCommand(), a.artifactsCommand(), a.whyCommand())
	return c
}

// run fetches a run by its full ID.
func (a *app) run(ctx context.Context, id string) (d model.RunDocument, err error) {
	return shell.Call1(ctx, a.App, (*client.Client).Run, id)
}

// jobOf finds a job of a run by its name or id.
func jobOf(d model.RunDocument, given string) (model.Job, error) {
	given = strings.TrimPrefix(given, "job/")
	var all []string
	for _, j := range d.Jobs {
		if j.Name == given || j.ID == given {
			return j, nil
		}
		all = append(all, j.Name)
	}
	return model.Job{}, shell.Usagef("its jobs: "+strings.Join(all[:min(len(all), 20)], ", ")+shell.More(len(all)-20), "run %s has no job %q", d.ID, given)
}

func runStates() []string {
	return []string{string(model.RunRunning), string(model.RunSucceeded), string(model.RunFailed), string(model.RunCancelled)}
}

func (a *app) runListCommand() *cobra.Command {
	var limit int
	var after, state, queue, name string
	c := &cobra.Command{
		Use: "list", Short: "List runs, newest first", Args: shell.NoArguments,
		Example: "  forgeyard run list --state failed --name 'acme/shop#*'\n  forgeyard run list --queue nightly --limit 100 -o json",
		RunE: func(c *cobra.Command, _ []string) error {
			if limit < 1 || limit > runner.MaxList {
				return shell.Usagef("for example --limit 50", "--limit must be between 1 and %d", runner.MaxList)
			}
			if state != "" && !slices.Contains(runStates(), state) {
				return shell.Usagef("choose one of "+strings.Join(runStates(), ", "), "unknown state %q", state)
			}
			filter := client.RunFilter{State: model.RunState(state), Queue: queue, Name: name, Page: shell.Page(limit, strings.TrimPrefix(after, "run/"))}
			l, err := shell.Call1(c.Context(), a.App, (*client.Client).Runs, filter)
			if err != nil {
				return err
			}
			var names []string
			for _, r := range l.Runs {
				names = append(names, "run/"+r.ID)
			}
			return a.Print(shell.Result{Doc: l, Names: names, Draw: func(p *shell.Painter) {
				drawRuns(p, l.Runs)
				if l.Next != "" {
					p.Line("more: %s --after %s", commandLine(c), l.Next)
				}
			}})
		},
	}
	f := c.Flags()
	f.IntVar(&limit, "limit", runner.DefaultList, "how many")
	f.StringVar(&after, "after", "", "continue after this run, which the previous page has named")
	f.StringVar(&state, "state", "", "only runs in this state: "+strings.Join(runStates(), "|"))
	f.StringVar(&queue, "queue", "", "only runs of this queue")
	f.StringVar(&name, "name", "", "only runs of this name; * stands for any text")
	shell.CompleteFlag(c, "state", runStates())
	return c
}

// commandLine returns the current command with its own flags as given, for the hint on how to get the next page.
func commandLine(c *cobra.Command) string {
	line := c.CommandPath()
	for _, name := range []string{"limit", "state", "queue", "name"} {
		if f := c.Flags().Lookup(name); f != nil && f.Changed {
			line += " --" + name + " " + shellword.Argument(f.Value.String())
		}
	}
	return line
}

// shownState returns a run's state for display. A run is shown as waiting until one of its jobs has started.
func shownState(r model.Run) string {
	if c := r.Counts; r.State == model.RunRunning && c.Queued+c.Blocked == c.Total() {
		return string(model.JobQueued)
	}
	return string(r.State)
}

func runStateCell(p *shell.Painter, s string) shell.Cell {
	switch s {
	case string(model.RunSucceeded):
		return p.Good(s)
	case string(model.RunFailed), string(model.RunCancelled), string(model.JobSkipped):
		return p.Bad(s)
	case string(model.JobQueued), string(model.JobBlocked), string(model.JobBackoff):
		return p.Warn(s)
	}
	return shell.Plain(s)
}

func drawRuns(p *shell.Painter, runs []model.Run) {
	cols := []shell.Column{
		{Head: "ID"}, {Head: "NAME"}, {Head: "STATE"}, {Head: "DONE"}, {Head: "FAILED", Drop: 2}, {Head: "QUEUE", Drop: 4}, {Head: "SUBMITTED", Drop: 1},
		{Head: "TOOK", Drop: 3},
		{Head: "WAITING", Wide: true}, {Head: "LEASED", Wide: true}, {Head: "CANCELLED", Wide: true}, {Head: "SKIPPED", Wide: true},
		{Head: "BY", Wide: true}, {Head: "SOURCE", Wide: true},
	}
	var rows [][]shell.Cell
	for _, r := range runs {
		c := r.Counts
		row := append(shell.Cells(r.ID, r.Name), runStateCell(p, shownState(r)))
		row = append(row, shell.Cells(fmt.Sprintf("%d/%d", c.Total()-c.Open(), c.Total()), fmt.Sprint(c.Failed),
			r.Queue, shell.Stamp(r.SubmittedAt), runTook(r),
			fmt.Sprint(c.Blocked+c.Queued+c.Backoff), fmt.Sprint(c.Leased), fmt.Sprint(c.Cancelled), fmt.Sprint(c.Skipped), r.SubmittedBy, r.Source)...)
		rows = append(rows, row)
	}
	p.Table(cols, rows)
}
