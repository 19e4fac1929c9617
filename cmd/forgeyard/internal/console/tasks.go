// This file lists the runs of an environment's tasks, shows their logs, and starts and cancels them.

package console

import (
	"context"
	"fmt"
	"slices"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/console/joblog"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// commandsPart is the part of an environment's page that shows one-off commands, such as task runs.
type commandsPart struct {
	Commands []model.Command // the most recent commands
	Command  *model.Command  // the command that the URL selects
}

func (v *visit) commands(environment string) (part commandsPart) {
	api := v.console.api
	part.Commands = read(v, func(ctx context.Context) (model.CommandList, error) {
		return api.Commands(ctx, environment, v.query("task"), client.Page{Limit: 10})
	}).Commands
	if id := v.query("command"); id != "" {
		if c := read(v, func(ctx context.Context) (model.Command, error) { return api.Command(ctx, environment, id) }); c.ID != "" {
			c.Log = joblog.Plain(c.Log)
			part.Command = &c
		}
	}
	return part
}

func runTask(v *visit, q *question, confirmed bool) *access.Problem {
	name, task := q.Fields.Get("environment"), q.Fields.Get("task")
	q.Back, q.Title = tabPath(name, tasksTab), fmt.Sprintf("Run the task %s of the environment %s now?", task, name)
	q.Lines = []string{"It runs once, on one host, with the live version. Its schedule stays as it is."}
	if task == model.BackupTask {
		q.Title = fmt.Sprintf("Back up the environment %s now?", name)
		q.Lines = []string{
			"If its service.yaml has backup: {stop: true}, the service is down during the copy.",
			"Afterwards the snapshots that the keep setting does not cover are deleted. The schedule stays as it is.",
		}
	}
	if task == model.BackupDrillTask {
		q.Title = fmt.Sprintf("Run a drill of the environment %s now?", name)
		q.Lines = []string{"It restores the newest snapshot beside the live service, and leaves the live data alone."}
	}
	if from := q.Fields.Get("from"); from != "" {
		q.Back = tabPath(from, dataTab)
	}
	if !confirmed {
		_, err := v.console.api.Environment(v.request.Context(), name)
		return problemOf(err)
	}
	_, err := v.console.api.RunTask(v.request.Context(), q.key(), name, task)
	return problemOf(err)
}

// cancelTask cancels a running task. It fails if the execution shown on the confirmation page has
// since finished, so that the user cannot cancel a later execution by mistake.
func cancelTask(v *visit, q *question, confirmed bool) *access.Problem {
	name, task := q.Fields.Get("environment"), q.Fields.Get("task")
	q.Back, q.Title = tabPath(name, tasksTab), fmt.Sprintf("Cancel the task %s of the environment %s?", task, name)
	e, err := v.console.api.Environment(v.request.Context(), name)
	if err != nil {
		return problemOf(err)
	}
	i := slices.IndexFunc(e.Tasks, func(t model.TaskStatus) bool { return t.Name == task && t.Open != nil })
	if i < 0 {
		return problemOf(model.ErrState.Because("the task %s is not running any more", task).Hinted("go back, and see how it has ended"))
	}
	q.Lines = []string{"Its process is stopped. What it has done so far stays, and so does its schedule."}
	if problem := q.expect(confirmed, e.Tasks[i].Open.ID); problem != nil || !confirmed {
		return problem
	}
	_, err = v.console.api.CancelTask(v.request.Context(), name, task)
	return problemOf(err)
}
