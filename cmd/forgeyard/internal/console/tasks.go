// The tasks of an environment: their starts, one's log, and starting one now.

package console

import (
	"context"
	"fmt"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/console/joblog"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// commandsPart is what an environment's page shows of the commands that run once.
type commandsPart struct {
	Commands []model.Command // the newest
	Command  *model.Command  // the one that was asked for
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
	q.Back, q.Title = pagePath("environments", name), fmt.Sprintf("Run the task %s of %s now?", task, name)
	q.Lines = []string{"It runs once, on one host, with the live version. Its schedule stays as it is."}
	if !confirmed {
		_, err := v.console.api.Environment(v.request.Context(), name)
		return problemOf(err)
	}
	_, err := v.console.api.RunTask(v.request.Context(), q.key(), name, task)
	return problemOf(err)
}
