// This file implements forgeyard env tasks, which shows an environment's tasks with their runs and logs, and starts a
// task on request.

package servicecmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/deliverycmd"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func (a *app) envTasksCommand() *cobra.Command {
	var all bool
	var run, log, cancel string
	var list shell.PageFlags
	c := &cobra.Command{
		Use: "tasks ENV [TASK]", Short: "List scheduled tasks, show a log, or start or cancel one", Args: shell.Args(1, 2, "ENV [TASK]"),
		Example: "  forgeyard env tasks shop/production\n" +
			"  forgeyard env tasks shop/production invoices\n" +
			"  forgeyard env tasks shop/production --log invoices\n" +
			"  forgeyard env tasks shop/production --run invoices\n" +
			"  forgeyard env tasks shop/production --cancel invoices",
		RunE: withEnv(func(c *cobra.Command, name string, task []string) error {
			chosen := slices.DeleteFunc([]bool{all, run != "", log != "", cancel != "", len(task) > 0}, func(set bool) bool { return !set })
			switch {
			case len(chosen) > 1:
				return shell.Usagef("for example: forgeyard env tasks "+name+" --run invoices", "give only one of TASK, --all, --log, --run and --cancel")
			case run == "" && c.Flags().Changed("wait") && a.Waits(c):
				return shell.Usagef("add --run TASK", "--wait waits for the task that --run starts")
			case run != "":
				return a.runTask(c.Context(), name, run, a.Waits(c))
			case cancel != "":
				return a.cancelCommand(c.Context(), name, cancel)
			case log != "":
				return a.showCommandLog(c.Context(), name, log)
			case len(chosen) > 0:
				return a.listCommands(c.Context(), name, shell.First(task), list.Page())
			}
			e, err := shell.Call1(c.Context(), a.App, (*client.Client).Environment, name)
			if err != nil {
				return err
			}
			doc := struct {
				Tasks []model.TaskStatus `json:"tasks"`
			}{append([]model.TaskStatus{}, e.Tasks...)}
			var names []string
			for _, t := range e.Tasks {
				names = append(names, t.Name)
			}
			return a.Print(shell.Result{Doc: doc, Names: names, Draw: func(p *shell.Painter) {
				drawTasks(p, e.Tasks)
				if len(e.Tasks) == 0 {
					p.Line("the live version of %s has no tasks; add them to service.yaml", name)
				}
			}})
		}),
	}
	c.Flags().BoolVar(&all, "all", false, "list the starts of all tasks, and the commands of env exec")
	c.Flags().StringVar(&log, "log", "", "show the log of this task's last start, or of the command with this id")
	c.Flags().StringVar(&run, "run", "", "start this task now")
	c.Flags().StringVar(&cancel, "cancel", "", "stop this running task, or the command with this id, and wait for its end")
	shell.WaitFlags(c, "with --run: wait for its end, show its log, and exit with its status")
	list.Flags(c)
	return c
}

func commandStateCell(p *shell.Painter, c model.Command) shell.Cell {
	switch {
	case c.State == model.CommandSucceeded:
		return p.Good(string(c.State))
	case c.WasCancelled():
		return shell.Plain(c.Outcome())
	case c.State.Final():
		return p.Bad(string(c.State))
	}
	return p.Warn(string(c.State))
}

// commandDetail returns the host and the deadline of a running command. For any other command, it returns the reason for its state.
func commandDetail(c model.Command) string {
	if c.State == model.CommandRunning {
		return "on " + c.Host + ", until " + shell.StampOr(c.LeaseUntil, "") + " at the latest"
	}
	return c.Reason
}

func commandTook(c model.Command) string {
	if c.StartedAt == nil || c.FinishedAt == nil {
		return ""
	}
	return shell.Span(c.FinishedAt.Sub(*c.StartedAt).Milliseconds())
}

func drawTasks(p *shell.Painter, tasks []model.TaskStatus) {
	var rows [][]shell.Cell
	for _, t := range tasks {
		state, when, detail := shell.Plain("never run"), "", ""
		if c := cmp.Or(t.Open, t.Last); c != nil {
			state, when, detail = commandStateCell(p, *c), deliverycmd.Since(c.RequestedAt), commandDetail(*c)
		}
		rows = append(rows, append([]shell.Cell{shell.Plain(t.Name), state},
			shell.Cells(when, shell.StampOr(t.NextAt, "on request"), strings.TrimSpace(t.Cron+" "+t.Zone), detail)...))
	}
	if rows != nil {
		p.Table([]shell.Column{
			{Head: "TASK"}, {Head: "LAST"}, {Head: "WHEN", Drop: 3}, {Head: "NEXT"}, {Head: "CRON", Drop: 2}, {Head: "DETAIL", Drop: 1},
		}, rows)
	}
}

func (a *app) listCommands(ctx context.Context, name, task string, page client.Page) error {
	l, err := shell.Call3(ctx, a.App, (*client.Client).Commands, name, task, page)
	if err != nil {
		return err
	}
	var names []string
	for _, c := range l.Commands {
		names = append(names, "command/"+c.ID)
	}
	return a.Print(shell.Result{Doc: l, Names: names, Draw: func(p *shell.Painter) {
		var rows [][]shell.Cell
		for _, c := range l.Commands {
			rows = append(rows, append([]shell.Cell{shell.Plain(c.ID), commandStateCell(p, c)},
				shell.Cells(commandName(c), shell.Stamp(*cmp.Or(c.DueAt, &c.RequestedAt)), commandTook(c), c.Host,
					access.Person(c.RequestedBy), commandDetail(c))...))
		}
		if rows == nil {
			p.Prose("nothing has been started yet; list the tasks with: forgeyard env tasks %s", name)
			return
		}
		p.Table([]shell.Column{{Head: "COMMAND"}, {Head: "STATE"}, {Head: "WHAT"}, {Head: "DUE", Drop: 4}, {Head: "TOOK", Drop: 3}, {Head: "HOST", Drop: 2},
			{Head: "BY", Wide: true}, {Head: "DETAIL", Drop: 1}}, rows)
		deliverycmd.DrawNextPage(p, l.Next)
	}})
}

func commandName(c model.Command) string {
	return cmp.Or(c.Task, strings.TrimSpace("exec "+strings.Join(c.Run, " ")))
}

func commandResult(c model.Command) shell.Result {
	return shell.Result{Doc: c, Names: []string{"command/" + c.ID}, Draw: func(p *shell.Painter) {
		p.Line("%s  %s  %s", commandStateCell(p, c), c.Environment, commandName(c))
		facts := [][2]string{{"reason", c.Reason}, {"command", c.ID}, {"version", c.Version}, {"host", c.Host},
			{"requested", shell.Stamp(c.RequestedAt) + " by " + access.Person(c.RequestedBy)},
			{"took", commandTook(c)}}
		if !c.State.Final() {
			facts = append(facts, [2]string{"next", "its output so far: forgeyard env logs -f " + c.Environment})
		}
		p.Labelled(facts)
		if c.Log != "" {
			p.Line("")
		}
		for line := range strings.Lines(c.Log) {
			p.LogLine("", line)
		}
	}}
}

func (a *app) showCommandLog(ctx context.Context, name, which string) error {
	id := strings.TrimPrefix(which, "command/")
	if id == strings.ToLower(id) { // The argument is a task's name and not an ID, because IDs contain capital letters.
		l, err := shell.Call3(ctx, a.App, (*client.Client).Commands, name, which, client.Page{Limit: 200})
		if err != nil {
			return err
		}
		i := slices.IndexFunc(l.Commands, func(c model.Command) bool { return c.StartedAt != nil && c.State.Final() })
		if i < 0 {
			return model.ErrState.Because("no run of the task %s has finished yet", which).Hinted("see: forgeyard env tasks %s", name)
		}
		id = l.Commands[i].ID
	}
	c, err := shell.Call2(ctx, a.App, (*client.Client).Command, name, id)
	if err != nil {
		return err
	}
	return a.Print(commandResult(c))
}

func (a *app) runTask(ctx context.Context, name, task string, wait bool) error {
	c, err := shell.Call3(ctx, a.App, (*client.Client).RunTask, "", name, task)
	if err == nil && wait {
		c, err = a.awaitCommand(ctx, c)
	}
	if err == nil {
		err = a.Print(commandResult(c))
	}
	if err != nil || !wait {
		return err
	}
	return verdict(a, c)
}

func (a *app) cancelCommand(ctx context.Context, name, which string) error {
	which = strings.TrimPrefix(which, "command/")
	cancel := (*client.Client).CancelCommand
	if which == strings.ToLower(which) { // The argument is a task's name and not an ID, because IDs contain capital letters.
		cancel = (*client.Client).CancelTask
	}
	c, err := shell.Call2(ctx, a.App, cancel, name, which)
	if err == nil {
		c, err = a.awaitCommand(ctx, c)
	}
	if err != nil {
		return err
	}
	return a.Print(commandResult(c))
}

// taskNoteInterval is the time between two looks at the output of a task that a command waits for.
const taskNoteInterval = 10 * time.Second

// awaitCommand returns a command once it has ended. Meanwhile it shows the newest line of a slow task, which may be
// retrying for many minutes, as a backup does while its bucket is away.
func (a *app) awaitCommand(ctx context.Context, c model.Command) (model.Command, error) {
	looked := time.Now()
	err := envops.NewQuickPace().Poll(ctx, a.progress, func() (done bool, status string, err error) {
		now, err := shell.Call2(ctx, a.App, (*client.Client).Command, c.Environment, c.ID)
		if err != nil {
			return false, "", err
		}
		if c = now; c.State == model.CommandRunning && c.Task != "" && time.Since(looked) >= taskNoteInterval {
			status, looked = a.taskProgress(ctx, c), time.Now()
		}
		return c.State.Final(), status, nil
	})
	return c, err
}

// taskProgress describes a running task, with its newest line of output if that can be read at once.
func (a *app) taskProgress(ctx context.Context, c model.Command) string {
	status := c.Task + " still runs on " + c.Host
	ctx, cancel := context.WithTimeout(ctx, logReadTimeout)
	defer cancel()
	api, err := a.Client(ctx)
	if err != nil {
		return status
	}
	query := model.LogQuery{Since: c.RequestedAt, Process: c.Task}
	logs, err := api.SearchServiceLog(ctx, c.Environment, c.Host, query, 1, "")
	if err != nil || len(logs.Hosts) != 1 || logs.Hosts[0].Text == "" {
		return status
	}
	return fmt.Sprintf("%s; its last line: %.*s", status, failureWidth, logs.Hosts[0].CutLine().Text)
}
