// This file cancels a running task, or a command of `env exec`. Only its host can stop it, so the request goes straight
// there.

package api

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

func (a API) cancelRoutes(environment string) []access.Route {
	doc := access.JSONOf[model.Command]()
	return []access.Route{
		{
			Method: http.MethodPost, Pattern: environment + "/commands/{id}/cancel", Permission: access.EnvExec, Audit: "env.cancel",
			Handler: access.JSON(a.cancelCommand), Doc: &access.Doc{Summary: "Stop a running command, whoever has started it", Response: doc},
		},
		{
			Method: http.MethodPost, Pattern: environment + "/tasks/{task}/cancel", Permission: access.EnvDeploy, Audit: "env.cancel",
			Handler: access.JSON(a.cancelTask), Doc: &access.Doc{Summary: "Stop the current run of a task", Response: doc},
		},
	}
}

func (a API) cancelCommand(_ http.ResponseWriter, r *http.Request) (int, model.Command, error) {
	p, err := a.find(r.Context(), nameOf(r))
	if err != nil {
		return 0, model.Command{}, err
	}
	return a.cancel(r, p, store.Text(r.PathValue("id"), 64))
}

func (a API) cancelTask(_ http.ResponseWriter, r *http.Request) (int, model.Command, error) {
	p, err := a.find(r.Context(), nameOf(r))
	if err != nil {
		return 0, model.Command{}, err
	}
	task := store.Text(r.PathValue("task"), 64)
	if open := p.OpenStart(task); open != nil {
		return a.cancel(r, p, open.ID)
	}
	return 0, model.Command{}, model.ErrState.Because("no task named %s is running in %s", task, p.Name).Hinted("see: forgeyard env tasks %s", p.Name)
}

// cancel handles a request to cancel a command. It responds once the host has begun to stop the command,
// or the command has finished. If the command is still starting, cancel first waits briefly for it to run.
func (a API) cancel(r *http.Request, p place, id string) (int, model.Command, error) {
	mark := func(ctx context.Context, by, before string) error {
		return a.Store.Batch(ctx, func(b *pgx.Batch) { b.Queue(markCancelledSQL, id, p.Name, by, before) })
	}
	// The mark comes first, because the command's end would otherwise be stored and announced as a failure.
	if err := mark(r.Context(), caller(r), ""); err != nil {
		return 0, model.Command{}, err
	}
	status, c, err := a.stopCommand(r, p, id)
	if err != nil { // The command may run on, and a later failure is then its own.
		err = errors.Join(err, mark(context.WithoutCancel(r.Context()), "", caller(r)))
	}
	return status, c, err
}

// markCancelledSQL replaces the name $4 by $3 as the one who has cancelled an unfinished command.
const markCancelledSQL = `
UPDATE forge.commands SET cancelled_by = $3
 WHERE (id, environment, cancelled_by) = ($1, $2, $4) AND finished_at IS NULL`

func (a API) stopCommand(r *http.Request, p place, id string) (int, model.Command, error) {
	ctx, stop := context.WithTimeout(r.Context(), 2*time.Second) // Answer within 2 s, because a client tries another daemon after 3 s.
	defer stop()
	access.Describe(r.Context(), "environment/"+p.Name, "command "+id)
	for {
		c, host, err := a.commandByID(r, id)
		c.Log = ""
		if err != nil || c.State.Final() {
			return http.StatusOK, c, err
		}
		if answer, _ := a.Stream(ctx, host, p.Name, wire.StreamRequest{Command: id, CancelBy: caller(r)}); answer.Cancelled {
			return http.StatusAccepted, c, nil
		}
		switch late := backoff.Sleep(ctx, 100*time.Millisecond) != nil; {
		case late && c.State == model.CommandWaiting:
			return 0, c, model.ErrState.Because("the command has not started yet").Hinted("cancel it once it runs; see: forgeyard env tasks %s --all", p.Name)
		case late:
			return 0, c, model.ErrState.Because("%s does not answer, so the command may still be running", c.Host).
				Hinted("try again once the host is back. If the host is lost, remove it, which also ends the command: forgeyard host remove %s", c.Host)
		}
	}
}
