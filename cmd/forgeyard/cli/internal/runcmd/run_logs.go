// This file implements forgeyard run logs, which prints or follows the output of a run's jobs.

package runcmd

import (
	"bytes"
	"cmp"
	"context"
	"errors"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

func (a *app) logsCommand() *cobra.Command {
	var follow bool
	var attempt, tail int
	c := &cobra.Command{
		Use: "logs RUN [JOB]", Short: "Show the logs of a run's jobs", Args: shell.Args(1, 2, "RUN [JOB]"),
		Long: "Show the output of a run's jobs, or of one: of the newest attempt of each. With several jobs each line begins with\n" +
			"the name of its job. -f follows until the jobs have ended, from daemon to daemon: no line is lost and none comes\n" +
			"twice. In a pipe the log of one job comes byte for byte; on a terminal, all control sequences except colours are removed.",
		Example:           "  forgeyard run logs 01JDVW build\n  forgeyard run logs -f 01JDVW\n  forgeyard run logs 01JDVW test --attempt 1 -o json",
		ValidArgsFunction: a.completeRunJob,
		RunE: func(c *cobra.Command, given []string) error {
			if attempt < 0 || attempt > model.MaxAttemptLimit || c.Flags().Changed("attempt") && attempt == 0 {
				return shell.Usagef("for example --attempt 1", "--attempt must be between 1 and %d", model.MaxAttemptLimit)
			}
			if tail < 0 {
				return shell.Usagef("for example --tail 50", "--tail must not be negative")
			}
			ctx := c.Context()
			id, err := a.RunID(ctx, given[0])
			if err != nil {
				return err
			}
			d, err := a.run(ctx, id)
			if err != nil {
				return err
			}
			jobs := d.Jobs
			if len(given) == 2 {
				j, err := jobOf(d, given[1])
				if err != nil {
					return err
				}
				jobs = []model.Job{j}
			}
			if a.Format == shell.FormatName {
				return a.Print(shell.Result{Names: logNames(id, jobs)})
			}
			var starts map[attemptOf]int64
			if c.Flags().Changed("tail") {
				if starts, err = a.tailStarts(ctx, id, jobs, attempt, tail); err != nil {
					return err
				}
			}
			if follow && attempt == 0 {
				return a.tailLogs(ctx, d, jobs, starts)
			}
			return a.showLogs(ctx, id, jobs, attempt, follow, starts)
		},
	}
	c.Flags().BoolVarP(&follow, "follow", "f", false, "keep printing until the jobs have finished")
	c.Flags().IntVar(&tail, "tail", 0, "only this many `lines` from the end of each log (default: all)")
	c.Flags().IntVar(&attempt, "attempt", 0, "show this attempt (default: the newest)")
	return c
}

func logNames(run string, jobs []model.Job) []string {
	var names []string
	for _, j := range jobs {
		if j.Attempt > 0 {
			names = append(names, "log/"+run+"/"+j.Name)
		}
	}
	return names
}

func namesOf(jobs []model.Job) []string {
	var names []string
	for _, j := range jobs {
		names = append(names, j.Name)
	}
	return names
}

type attemptOf struct {
	job     string
	attempt int
}

// tailStarts finds where the last lines of each job's log begin. Attempt 0 means each job's newest attempt.
func (a *app) tailStarts(ctx context.Context, run string, jobs []model.Job, attempt, lines int) (map[attemptOf]int64, error) {
	c, err := a.Client(ctx)
	if err != nil {
		return nil, err
	}
	starts := map[attemptOf]int64{}
	for _, j := range jobs {
		for _, l := range j.Leases {
			if l.Attempt == cmp.Or(attempt, j.Attempt) {
				if starts[attemptOf{j.Name, l.Attempt}], err = lastLines(ctx, c,
					client.Log{Run: run, Job: j.Name, Attempt: l.Attempt}, l.LogBytes, lines); err != nil {
					return nil, err
				}
			}
		}
	}
	return starts, nil
}

// lastLines returns the offset of the last n lines of a log of this size. It reads increasingly large parts of the log's end until it has enough lines.
func lastLines(ctx context.Context, c *client.Client, l client.Log, size int64, n int) (int64, error) {
	if n == 0 || size == 0 {
		return size, nil
	}
	for window := int64(16 << 10); ; window *= 8 {
		var end bytes.Buffer
		from := max(0, size-window)
		l.Offset = from
		if err := c.CopyLog(ctx, &end, &l); err != nil {
			return 0, err
		}
		text := bytes.TrimSuffix(end.Bytes(), []byte("\n"))
		at := len(text)
		for left := n; left > 0 && at >= 0; left-- {
			at = bytes.LastIndexByte(text[:at], '\n')
		}
		if at >= 0 || from == 0 {
			return from + int64(at) + 1, nil
		}
	}
}

// showLogs prints the logs one after the other. If follow is set, it waits for each log to end.
func (a *app) showLogs(ctx context.Context, run string, jobs []model.Job, attempt int, follow bool, starts map[attemptOf]int64) error {
	c, err := a.Client(ctx)
	if err != nil {
		return err
	}
	p := a.newLogPrinter(run, namesOf(jobs))
	for _, j := range jobs {
		which := j.Attempt
		if attempt > 0 {
			which = attempt
		}
		if which == 0 || which > j.Attempt {
			if len(jobs) == 1 {
				a.Note("job %s has no such log yet, because the job is %s; see: forgeyard run why %s %s", j.Name, string(j.State), run, j.Name)
			}
			continue
		}
		out := p.log(j.Name, which)
		l := &client.Log{Run: run, Job: j.Name, Attempt: which, Offset: starts[attemptOf{j.Name, which}], Follow: follow}
		if err := errors.Join(a.copyLog(ctx, c, out, l), out.Close()); err != nil {
			return err
		}
	}
	return nil
}

// tailLogs streams the log of each job's newest attempt, and of any later attempts, until the jobs have ended.
func (a *app) tailLogs(ctx context.Context, d model.RunDocument, jobs []model.Job, starts map[attemptOf]int64) error {
	c, err := a.Client(ctx)
	if err != nil {
		return err
	}
	tell := &progress{app: a, quiet: true}
	f := &follower{
		app: a, client: c, run: d.ID, newest: true, strict: true, starts: starts,
		printer: a.newLogPrinter(d.ID, namesOf(jobs)), note: a.Note, watch: tell.tell,
	}
	if len(jobs) == 1 {
		f.job = jobs[0].Name
	}
	if d, err = f.toEnd(ctx, d); err != nil || a.Structured() {
		return err
	}
	if d.State == model.RunRunning { // The selected job has ended, but others in the run have not.
		j, err := jobOf(d, f.job)
		if err == nil {
			a.Note("job %s of run %s %s; the run continues", j.Name, d.ID, j.State)
		}
		return err
	}
	a.Note("%s", ended(d))
	return nil
}

// LogsCommand returns a new instance of the "logs" command, which another command group can adapt.
func LogsCommand(a *shell.App) *cobra.Command { return (&app{App: a}).logsCommand() }
