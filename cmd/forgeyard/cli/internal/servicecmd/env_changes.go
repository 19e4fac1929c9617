// This file implements forgeyard env changes, and the flag --before, which names one of its commits.

package servicecmd

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/typedtime"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func (a *app) envChangesCommand() *cobra.Command {
	var in model.ChangesRequest
	var since, until string
	var revert model.RevertRequest
	var reverts, yes bool
	c := &cobra.Command{
		Use: "changes ENV [COMMIT...]", Short: "Find the commit that has deleted rows, and take it back",
		Args: shell.Args(1, -1, "ENV"),
		Long: "List the commits of a PostgreSQL that have deleted or updated rows, or truncated or dropped a table. " +
			"The largest come first, and those that resemble many others are only summed up. " +
			"The host reads its stored WAL, and prints no row's content.\n" +
			"With --revert, put the rows of some commits back in one transaction, while the database serves. " +
			"Later writes stay.",
		Example: "  forgeyard env changes db/production --since 12:00\n" +
			"  forgeyard env changes db/production --since 3d --table customers\n" +
			"  forgeyard env changes db/production 0/4A062E8 --revert",
		RunE: withEnv(func(c *cobra.Command, name string, commits []string) (err error) {
			switch {
			case reverts && len(commits) == 0:
				return shell.Usagef("list them with: forgeyard env changes "+name, "--revert needs a commit")
			case reverts:
				revert.Commits, revert.Asks = commits, !yes && !revert.DryRun
				return a.revert(c.Context(), name, revert)
			case len(commits) > 1 || revert.DryRun || revert.KeepNewer:
				return shell.Usagef("add --revert", "several commits, --dry-run and --keep-newer are for a revert")
			case len(commits) == 1:
				in.Commit = commits[0]
			}
			if in.Since, in.Until, err = parsePeriod(since, until, typedtime.Local()); err != nil {
				return err
			}
			list, err := a.findChanges(c.Context(), name, in)
			if err != nil {
				return err
			}
			var ids []string
			for _, commit := range list.Commits {
				ids = append(ids, commit.ID)
			}
			return a.Print(shell.Result{Doc: list, Names: ids, Draw: func(p *shell.Painter) {
				drawChanges(p, name, list)
			}})
		}),
	}
	c.Flags().StringVar(&since, "since", "24h", "only commits from this `time` on, such as 2h or 'yesterday 14:00'")
	c.Flags().StringVar(&until, "until", "", "only commits up to this `time`")
	c.Flags().StringVar(&in.Table, "table", "", "list each commit that has changed the table of this `name`")
	c.Flags().BoolVar(&reverts, "revert", false, "put back the rows that the commits have deleted or overwritten")
	c.Flags().BoolVar(&revert.KeepNewer, "keep-newer", false,
		"revert without the values that conflict with later writes")
	c.Flags().BoolVar(&revert.DryRun, "dry-run", false, "print the SQL of the revert, and change nothing")
	c.Flags().BoolVarP(&yes, "yes", "y", false, "revert without asking")
	c.MarkFlagsMutuallyExclusive("revert", "table")
	return c
}

// askHost has the host with an environment's data answer a request. `failure` begins the error. The input may be nil.
func (a *app) askHost(
	ctx context.Context, name, failure string, r model.DataRequest, in io.Reader, out io.Writer,
) error {
	api, err := a.Client(ctx)
	if err != nil {
		return err
	}
	request := model.ExecRequest{Run: r.Command(), Input: in != nil, Timeout: model.Duration(24 * time.Hour)}
	command, err := shell.Call3(ctx, a.App, (*client.Client).Exec, "", name, request)
	if err != nil {
		return err
	}
	ctx, leave := context.WithCancelCause(ctx)
	defer leave(nil)
	s := session{app: a, api: api, Command: command, muchInput: new(atomic.Bool), out: out, errs: a.IO.Err}
	if in != nil {
		go s.sendInput(ctx, in, leave) // It ends with the input.
	}
	ended, err := s.copyOutput(ctx)
	switch {
	case err != nil:
		_ = s.stop(context.WithoutCancel(ctx)) // It only returns an exit status.
		return errors.Join(context.Cause(ctx), err)
	case ended.ExitCode != nil && *ended.ExitCode == notFound: // A keeper that knows the request starts no process.
		return errCommand.Because("%s, because the keeper of %s is too old", failure, ended.Host).
			Hinted("upgrade it; see: forgeyard fleet upgrade --help")
	case ended.State != model.CommandSucceeded:
		return errCommand.Because("%s: %s", failure, ended.Reason).Hinted("see: forgeyard env status %s", name)
	}
	return nil
}

// notFound is the exit status for a program that does not exist.
const notFound = 127

func (a *app) findChanges(ctx context.Context, name string, in model.ChangesRequest) (list model.ChangeList, _ error) {
	var answer bytes.Buffer
	failure := "the changes of " + name + " cannot be listed"
	if err := a.askHost(ctx, name, failure, model.DataRequest{Changes: &in}, nil, &answer); err != nil {
		return list, err
	}
	return list, json.Unmarshal(answer.Bytes(), &list)
}

// setBefore makes a request restore the moment before a commit, unless that is "".
func (a *app) setBefore(ctx context.Context, name string, in *model.RestoreRequest, commit string) error {
	if commit == "" {
		return nil
	}
	if in.Snapshot != "" {
		return shell.Usagef("leave the others out", "give only one of a snapshot, --at and --before")
	}
	list, err := a.findChanges(ctx, cmp.Or(in.From, name), model.ChangesRequest{Commit: commit})
	if err != nil {
		return err
	}
	for _, c := range list.Commits {
		a.progress("the commit %s has %s", c.ID, model.DescribeChanges(c.Changes, false))
		in.Snapshot = c.Before
	}
	if in.Snapshot == "" {
		return errCommand.Because("the host has not found the commit %s", commit)
	}
	return nil
}

func drawChanges(p *shell.Painter, name string, list model.ChangeList) {
	databases := map[string]bool{}
	for _, c := range list.Commits {
		for _, change := range c.Changes {
			databases[change.Database] = true
		}
	}
	local := func(t time.Time) string { return t.Local().Format("2006-01-02 15:04:05 MST") }
	if len(list.Commits) == 0 {
		p.Line("no unusual commit has deleted or overwritten rows")
	}
	for _, c := range list.Commits {
		text := model.DescribeChanges(c.Changes, len(databases) > 1)
		if c.Partial {
			text += "; it began earlier, and may have changed more"
		}
		p.Hanging(4, "%s  %s  %s", c.ID, local(c.Time), text)
	}
	if list.More > 0 {
		p.Line("%d smaller commits are left out; narrow the list with --table, --since and --until", list.More)
	}
	for _, r := range list.Routine {
		p.Hanging(4, "routine: %d similar commits %s", r.Commits, model.DescribeChanges(r.Changes, len(databases) > 1))
	}
	if list.From.Before(list.To) {
		p.Line("\nsearched from %s to %s", local(list.From), local(list.To))
	} else {
		p.Line("\nthe WAL since the last restore has nothing of that period")
	}
	if list.HasGap {
		p.Line("%s: the bucket lacks a part of that WAL", p.Warn("warning"))
	}
	if len(list.Commits) > 0 {
		p.Line("to put the rows of the first back, or to read the data from before it:")
		p.Line("  forgeyard env changes %s %s --revert", name, list.Commits[0].ID)
		p.Line("  forgeyard env exec -it %s --before %s -- psql", name, list.Commits[0].ID)
	}
}
