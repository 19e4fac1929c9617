// This file lists the runs of an environment's tasks, shows their logs, and starts and cancels them.

package console

import (
	"context"
	"fmt"
	"net/url"
	"slices"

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

func commandPath(environment, id string) string {
	return pagePath("environments", environment) + "?command=" + url.QueryEscape(id)
}

func askRunTask(v *visit, q *question) error {
	name, task := q.Get("environment"), q.Get("task")
	e, err := q.askAboutEnvironment(v)
	q.Back = tabPath(name, tasksTab)
	if !slices.ContainsFunc(e.Tasks, func(t model.TaskStatus) bool { return t.Name == task }) {
		q.obstruct("What runs in the environment has no such task.")
	} else if openCommand(e, task) != "" {
		q.obstruct("The task has not finished yet, and only one run of it is allowed at a time.")
	}
	if from := q.Get("from"); from != "" {
		q.Back = tabPath(from, dataTab)
	}
	switch task {
	case model.BackupTask:
		q.Title = fmt.Sprintf("Back up the environment %s now?", name)
		q.say("If its service.yaml has backup: {stop: true}, the service is down during the copy.")
		q.say("Afterwards the snapshots that the keep setting does not cover are deleted. The schedule stays as it is.")
	case model.BackupDrillTask:
		q.Title = fmt.Sprintf("Run a drill of the environment %s now?", name)
		q.say("It restores the newest snapshot beside the live service, and leaves the live data alone.")
	default:
		q.Title = fmt.Sprintf("Run the task %s of the environment %s now?", task, name)
		q.say("It runs once, on one host, with the live version. Its schedule stays as it is.")
	}
	return err
}

func runTask(v *visit, f form) (result, error) {
	c, err := v.console.api.RunTask(v.request.Context(), f.key(), f.Get("environment"), f.Get("task"))
	if from := f.Get("from"); from != "" {
		return result{Next: tabPath(from, dataTab)}, err
	}
	return result{Next: commandPath(c.Environment, c.ID)}, err
}

// openCommand returns the id of the task's unfinished execution, or "".
func openCommand(e model.Environment, task string) string {
	for _, t := range e.Tasks {
		if t.Name == task && t.Open != nil {
			return t.Open.ID
		}
	}
	return ""
}

func askCancelTask(v *visit, q *question) error {
	name, task := q.Get("environment"), q.Get("task")
	e, err := q.askAboutEnvironment(v)
	q.Back, q.Title = tabPath(name, tasksTab), fmt.Sprintf("Cancel the task %s of the environment %s?", task, name)
	q.say("Its process is stopped. What it has done so far stays, and so does its schedule.")
	q.Set(expectField, openCommand(e, task))
	if err == nil && openCommand(e, task) == "" {
		return model.ErrState.Because("the task %s is not running any more", task).
			Hinted("go back, and see how it has ended")
	}
	return err
}

// cancelTask cancels only the execution that the confirmation was about. If that is over, it shows how it has ended.
func cancelTask(v *visit, f form) (result, error) {
	ctx, name, task := v.request.Context(), f.Get("environment"), f.Get("task")
	e, err := v.console.api.Environment(ctx, name)
	if err == nil && openCommand(e, task) == f.Get(expectField) {
		_, err = v.console.api.CancelTask(ctx, name, task)
	}
	return result{Next: commandPath(name, f.Get(expectField))}, err
}
