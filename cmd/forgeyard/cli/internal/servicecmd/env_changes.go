// This file implements forgeyard env changes, and the flag --before, which names one of its commits.

package servicecmd

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"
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
	c := &cobra.Command{
		Use: "changes ENV", Short: "Find the commit that has deleted or overwritten rows",
		Args: shell.Args(1, 1, "ENV"),
		Long: "List the commits of a PostgreSQL that have deleted or updated rows, or truncated or dropped a table. " +
			"The largest come first, and those that resemble many others are only summed up. " +
			"The host reads its stored WAL, and prints no row's content.",
		Example: "  forgeyard env changes db/production --since 12:00\n" +
			"  forgeyard env changes db/production --since 3d --table customers",
		RunE: withEnv(func(c *cobra.Command, name string, _ []string) (err error) {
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
	return c
}

// findChanges asks the host that has an environment's data.
func (a *app) findChanges(ctx context.Context, name string, in model.ChangesRequest) (list model.ChangeList, _ error) {
	api, err := a.Client(ctx)
	if err != nil {
		return list, err
	}
	command, err := shell.Call3(ctx, a.App, (*client.Client).Exec, "", name, model.ExecRequest{Run: in.Command()})
	if err != nil {
		return list, err
	}
	var answer bytes.Buffer
	s := session{app: a, api: api, Command: command, muchInput: new(atomic.Bool), out: &answer, errs: new(bytes.Buffer)}
	ended, err := s.copyOutput(ctx)
	switch {
	case ctx.Err() != nil:
		_ = s.stop(context.WithoutCancel(ctx)) // It only returns an exit status.
		return list, context.Cause(ctx)
	case err != nil:
		return list, err
	case ended.ExitCode != nil && *ended.ExitCode != 0: // A keeper that knows the command starts no process.
		return list, errCommand.Because("the keeper of %s is too old to list changes", ended.Host).
			Hinted("upgrade it; see: forgeyard fleet upgrade --help")
	case ended.State != model.CommandSucceeded:
		return list, errCommand.Because("the changes of %s cannot be listed: %s", name, ended.Reason).
			Hinted("see: forgeyard env status %s", name)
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
		a.progress("the commit %s has %s", c.ID, describeChanges(c.Changes, false))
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
		text := describeChanges(c.Changes, len(databases) > 1)
		if c.Partial {
			text += "; it began earlier, and may have changed more"
		}
		p.Hanging(4, "%s  %s  %s", c.ID, local(c.Time), text)
	}
	if list.More > 0 {
		p.Line("%d smaller commits are left out; narrow the list with --table, --since and --until", list.More)
	}
	for _, r := range list.Routine {
		p.Hanging(4, "routine: %d similar commits %s", r.Commits, describeChanges(r.Changes, len(databases) > 1))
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
		p.Line("to get the data from before a commit into a copy:")
		p.Line("  forgeyard env restore COPY --from %s --before %s", name, list.Commits[0].ID)
	}
}

// describeChanges returns a text such as "deleted customers 1, orders 39; updated reviews 4". The changes are ordered
// by their kinds.
func describeChanges(changes []model.TableChange, withDatabase bool) string {
	var text strings.Builder
	for i, c := range changes {
		switch {
		case i == 0:
			text.WriteString(string(c.Kind) + " ")
		case c.Kind != changes[i-1].Kind:
			text.WriteString("; " + string(c.Kind) + " ")
		default:
			text.WriteString(", ")
		}
		if withDatabase {
			text.WriteString(c.Database + ":")
		}
		text.WriteString(c.Table)
		if c.Rows > 0 {
			fmt.Fprint(&text, " ", c.Rows)
		}
	}
	return text.String()
}
