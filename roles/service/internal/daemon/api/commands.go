// This file serves the routes of commands that run once: tasks, and `env exec` with its streams.

package api

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// maxExecs is how many `env exec` commands one environment may have at a time.
const maxExecs = 16

func (a API) commandRoutes(environment string) []access.Route {
	command, doc := environment+"/commands/{id}", access.JSONOf[model.Command]()
	key := []access.Parameter{access.Header(access.IdempotencyHeader, "A repeated request with this key returns the first command.")}
	return append([]access.Route{
		{Method: http.MethodPost, Pattern: environment + "/exec", Permission: access.EnvExec,
			Activity: access.Write, Audit: "env.exec", Handler: access.JSON(a.exec),
			Doc: &access.Doc{
				Summary: "Run a command with the live revision, on one host", Request: access.JSONOf[model.ExecRequest](), Response: doc, Parameters: key,
			}},
		{Method: http.MethodPost, Pattern: environment + "/tasks/{task}/run", Permission: access.EnvDeploy,
			Activity: access.Write, Audit: "env.task", Handler: access.JSON(a.runTask),
			Doc: &access.Doc{Summary: "Start a task now", Response: doc, Parameters: key}},
		{Method: http.MethodGet, Pattern: environment + "/commands", Permission: access.EnvRead, Handler: access.JSON(a.listCommands),
			Doc: &access.Doc{Summary: "List task runs and exec commands, newest first",
				Response: access.JSONOf[model.CommandList](), Parameters: []access.Parameter{
					access.Query[string]("task", "Only the runs of this task."),
					access.Query[int]("limit", "The size of a page, up to 500."),
					access.Query[string]("after", "The field next of the previous page."),
				}}},
		{Method: http.MethodGet, Pattern: command, Permission: access.EnvRead, Handler: access.JSON(a.showCommand),
			Doc: &access.Doc{Summary: "A command, with its log once it has ended", Response: doc}},
		{Method: http.MethodGet, Pattern: command + "/output", Permission: access.EnvExec, Handler: access.JSON(a.commandOutput),
			Doc: &access.Doc{Summary: "Read the next output of an exec command that the caller started; waits up to a second",
				Response: access.JSONOf[model.CommandOutput](), Parameters: []access.Parameter{
					access.Query[int]("after", "The value of the field next in the previous response."),
				}}},
		// This route is not audited, because that would log every keystroke. The audit log already records the start of the command.
		{Method: http.MethodPost, Pattern: command + "/input", Permission: access.EnvExec, Handler: access.JSON(a.commandInput),
			Doc: &access.Doc{
				Summary: "Send input, a signal or a window size to an exec command that the caller started",
				Request: access.JSONOf[model.CommandInput](), Response: access.JSONOf[model.CommandInputResult](),
			}},
	}, slices.Concat(a.transferRoutes(command), a.cancelRoutes(environment))...)
}

// requestCommand stores a request to run a command on a host. If the caller's idempotency key was used before, it
// returns the earlier command instead. The function choose picks the host, or returns an error to reject the request.
func (a API) requestCommand(r *http.Request, task string, in record.CommandRequest, choose func(place) (string, error)) (int, model.Command, error) {
	ctx, id := r.Context(), ulid.Make().String()
	key, err := access.IdempotencyKey(r)
	if err != nil {
		return 0, model.Command{}, err
	}
	if err := a.available(); err != nil {
		return 0, model.Command{}, err
	}
	p, err := a.find(ctx, nameOf(r))
	if err != nil {
		return 0, model.Command{}, err
	}
	var host string
	refusal := error(model.ErrState.Because("%s is not running", p.Name).Hinted("start it with: forgeyard env deploy %s VERSION", p.Name))
	switch {
	case p.Restoring():
		refusal = model.ErrState.Because("%s is in the middle of a %s", p.Name, p.Running.Action).Hinted("wait for it: forgeyard env status %s --watch", p.Name)
	case p.Served != nil && p.RefuseOldServer(p.Served.Revision) != nil:
		refusal = p.RefuseOldServer(p.Served.Revision)
	case p.Serves(), p.Served != nil:
		host, refusal = choose(p)
	}
	var found []model.Command
	err = a.Store.Batch(ctx, func(b *pgx.Batch) {
		if refusal == nil {
			b.Queue(record.RequestCommandSQL, id, p.Name, task, in, host, caller(r), key)
		}
		query.Column(b, &found, `SELECT `+record.CommandJSON+` FROM forge.commands c
			WHERE id = $1 OR (requested_by, idempotency_key) = ($2, $3)`, id, caller(r), key)
	})
	switch {
	case err != nil:
		return 0, model.Command{}, err
	case len(found) == 0 && refusal != nil:
		return 0, model.Command{}, refusal
	case len(found) == 0:
		return 0, model.Command{}, model.ErrState.Because("the task %s has just been started, and cannot run twice at once", task).
			Hinted("see: forgeyard env tasks %s", p.Name)
	case found[0].Environment != p.Name || found[0].Task != task || !slices.Equal(found[0].Run, in.Run):
		return 0, model.Command{}, model.ErrKeyReused.Because("idempotency key %q belongs to a different request, the command %s", key, found[0].ID)
	}
	a.Bus.Notify(events.Rollouts)
	found[0].Meta = meta("Command")
	access.Describe(ctx, "environment/"+p.Name,
		store.Text(fmt.Sprintf("command %s: %s", found[0].ID, cmp.Or(task, fmt.Sprintf("%q on %s", in.Run, found[0].Host))), 1000))
	if found[0].ID != id {
		return http.StatusOK, found[0], nil
	}
	return http.StatusCreated, found[0], nil
}

func (a API) runTask(_ http.ResponseWriter, r *http.Request) (int, model.Command, error) {
	task := store.Text(r.PathValue("task"), 64)
	mayDelete := access.CallerOf(r.Context()).MayOn(access.EnvExec, nameOf(r))
	if deletes := task == model.BackupCheckTask || task == model.BackupAcceptTask; deletes && !mayDelete {
		return 0, model.Command{}, access.ErrDenied.Because("the task %s lets the fleet delete backups, so running it also needs the permission %s",
			task, access.EnvExec)
	}
	isExtra := (task == model.BackupTask || task == model.BackupBaseTask) && !mayDelete
	return a.requestCommand(r, task, record.CommandRequest{Extra: isExtra}, func(p place) (string, error) {
		if model.IsBackupTask(task) && p.Settings.Backup == nil {
			return "", errNoBackup(p.Name)
		}
		if _, has := p.Tasks()[task]; !has {
			return "", access.ErrNotFound.Because("version %s has no task named %s", p.Served.Revision.Version, task).
				Hinted("list them with: forgeyard env tasks %s", p.Name)
		}
		if task == model.RestoreTask {
			return "", model.ErrExternal.Because("only a restore runs the task %s", task).
				Hinted("see: forgeyard env restore --help")
		}
		if task == model.BackupInterimTask {
			return "", model.ErrState.Because("only a change of the volumes runs the task %s", task).
				Hinted("take a backup now: forgeyard env backup %s", p.Name)
		}
		if task == model.BackupPointTask {
			return "", model.ErrState.Because("only a deployment runs the task %s", task).
				Hinted("any moment can be restored without it; see: forgeyard env restore --help")
		}
		if task == model.BackupDrillTask {
			if err := a.refuseDrill(p); err != nil {
				return "", err
			}
		}
		if err := p.refuseLostHome(); err != nil && task != model.BackupAcceptTask {
			return "", err
		}
		if open := p.OpenStart(task); open != nil {
			refusal := model.ErrState.Because("the task %s is already %s, and only one run of it is allowed at a time", task, open.State)
			if open.State == model.CommandRunning && !p.Host(open.Host).Present {
				return "", refusal.Hinted("its host is absent. If it is lost, removing it ends that run: forgeyard host remove %s", open.Host)
			}
			return "", refusal.Hinted("see: forgeyard env tasks %s", p.Name)
		}
		if task == model.BackupAcceptTask {
			return "", nil
		}
		present, _ := p.Place(p.Environment, p.Live.Selector)
		if model.IsBackupTask(task) && p.IsExternal() && len(present) == 0 {
			return "", model.ErrState.Because("no host of %s is present", p.Name).Hinted("see: forgeyard host list")
		}
		if model.IsBackupTask(task) && !p.IsExternal() && len(present) != 1 {
			return "", model.ErrState.Because("the host that holds the data of %s (its home) is absent, or none is chosen yet", p.Name).
				Hinted("see: forgeyard env status %s", p.Name)
		}
		return "", p.refuseAbandoned()
	})
}

// refuseLostHome returns an error if the environment's home host is gone or has lost its data. No task can start in that state.
func (p place) refuseLostHome() error {
	problem := ""
	if refusal := p.Reports[p.Home.Host].Refusal; refusal != "" {
		problem = p.Home.Host + " starts nothing: " + refusal
	} else if p.HasHome() {
		problem = p.HomeObstacle(p.Environment, p.Live.Selector)
	}
	if problem == "" {
		return nil
	}
	return model.ErrState.Because("%s", problem).Hinted("see: forgeyard env status %s", p.Name)
}

func (a API) exec(w http.ResponseWriter, r *http.Request) (int, model.Command, error) {
	var in model.ExecRequest
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, model.Command{}, err
	}
	if err := in.Validate(); err != nil {
		return 0, model.Command{}, model.ErrInvalid.Because("%v", err)
	}
	in.Timeout, in.Host = cmp.Or(in.Timeout, model.Duration(model.DefaultCommandTimeout)), store.Text(in.Host, 64)
	var note string
	status, command, err := a.requestCommand(r, "", record.CommandRequest{ExecRequest: in}, func(p place) (string, error) {
		var present []string
		for _, h := range p.Adopted(p.Environment) {
			if in.Host == "" || in.Host == h.Name {
				present = append(present, h.Name)
			}
		}
		stopping := func(h model.Host) bool { return h.Stopping && p.Member(h) && (in.Host == "" || in.Host == h.Name) }
		able := slices.DeleteFunc(p.Runners(p.Environment, ""), func(h string) bool { return !slices.Contains(present, h) })
		switch others := slices.DeleteFunc(slices.Clone(p.Commands),
			func(c record.Command) bool { return c.Task != "" || !slices.Contains(present, c.Host) }); {
		case len(present) == 0 && slices.ContainsFunc(p.Hosts, stopping):
			return "", model.ErrState.Because("the host of %s that would run the command is stopping", p.Name).
				Hinted("repeat the command when the host is back; see: forgeyard env status %s", p.Name)
		case len(present) == 0 && in.Host != "":
			return "", model.ErrState.Because("%s is absent, or does not run the live revision of %s", in.Host, p.Name).
				Hinted("see: forgeyard env status %s", p.Name)
		case p.Closure != nil:
			return "", model.ErrState.Because("%s runs no command while its data is being replaced", p.Name).
				Hinted("see: forgeyard env status %s", p.Name)
		case len(able) == 0:
			return "", model.ErrState.Because("no connected host runs the live revision of %s", p.Name).Hinted("see: forgeyard env status %s", p.Name)
		case len(others) >= maxExecs:
			return "", model.ErrState.Because("%s already runs %d commands, which is the limit", p.Name, maxExecs).
				Hinted("list them with: forgeyard env tasks %s --all; end one with: forgeyard env tasks %[1]s --cancel ID", p.Name)
		}
		if in.Host != "" {
			return in.Host, nil
		}
		var host string
		// Fail if the chosen host cannot run the command. Another host is no substitute, because its volumes hold different files.
		if host, note = p.execHost(able); !slices.Contains(able, host) {
			return "", model.ErrState.Because("%s has the oldest volumes of %s, so commands run there by default, but it cannot run a command now",
				host, p.Name).
				Hinted("wait for that host, or name another host with --host")
		}
		return host, nil
	})
	command.HostNote = note
	return status, command, err
}

// visible returns c as the caller may see it. The arguments and output of an `env exec` command are
// removed unless the caller has the permission env.exec.
func visible(ctx context.Context, c model.Command) model.Command {
	if c.Task == "" && !access.CallerOf(ctx).MayOn(access.EnvExec, c.Environment) {
		c.Run, c.Log, c.Reason = nil, "", ""
	}
	return c
}

func (a API) listCommands(_ http.ResponseWriter, r *http.Request) (int, model.CommandList, error) {
	list := model.CommandList{Meta: meta("CommandList"), Commands: []model.Command{}}
	limit, before, err := pageOf(r)
	if err != nil {
		return 0, list, err
	}
	p, err := a.find(r.Context(), nameOf(r))
	if err != nil {
		return 0, list, err
	}
	var rows []record.Command
	err = a.Store.Batch(r.Context(), func(b *pgx.Batch) {
		query.Column(b, &rows, `SELECT `+record.CommandJSON+` FROM forge.commands c
			WHERE environment = $1 AND $2 IN ('', task) AND ordinal < $3
			  AND ($2 = task OR task <> $5 OR state = 'failed') ORDER BY ordinal DESC LIMIT $4`,
			p.Name, store.Text(r.URL.Query().Get("task"), 64), before, limit+1, model.BackupInterimTask)
	})
	if len(rows) > limit {
		rows, list.Next = rows[:limit], strconv.FormatInt(rows[limit-1].Ordinal, 10)
	}
	for _, row := range rows {
		list.Commands = append(list.Commands, visible(r.Context(), row.Command))
	}
	return http.StatusOK, list, err
}

// command returns the command whose id is in the request's path, and the host that the command is assigned to.
func (a API) command(r *http.Request) (model.Command, model.Host, error) {
	return a.commandByID(r, store.Text(r.PathValue("id"), 64))
}

func (a API) commandByID(r *http.Request, id string) (model.Command, model.Host, error) {
	var rows []struct {
		Command   model.Command
		Log, Node string
	}
	err := a.Store.Batch(r.Context(), func(b *pgx.Batch) {
		query.Structs(b, &rows, `SELECT `+record.CommandJSON+`, c.log, coalesce(h.node, '')
			FROM forge.commands c LEFT JOIN forge.hosts h ON h.name = c.host AND h.link IS NOT NULL
			WHERE (c.id, c.environment) = ($1, $2)`, id, store.Text(nameOf(r), 256))
	})
	if err != nil {
		return model.Command{}, model.Host{}, err
	}
	if len(rows) == 0 {
		return model.Command{}, model.Host{}, access.ErrNotFound.Because("no command %s", id).Hinted("list them with: forgeyard env tasks ENV --all")
	}
	c := rows[0].Command
	c.Meta, c.Log = meta("Command"), rows[0].Log
	return c, model.Host{Name: c.Host, Node: rows[0].Node}, nil
}

func (a API) showCommand(_ http.ResponseWriter, r *http.Request) (int, model.Command, error) {
	c, _, err := a.command(r)
	return http.StatusOK, visible(r.Context(), c), err
}

// ownExec returns the `env exec` command named in the request. Only the caller who started it may access it.
func (a API) ownExec(r *http.Request) (model.Command, model.Host, error) {
	c, host, err := a.command(r)
	if err == nil && (c.Task != "" || c.RequestedBy != caller(r)) {
		err = access.ErrDenied.Because("only the caller who started a command may use its input and output").Hinted("read its log once it has ended")
	}
	return c, host, err
}

type streamAnswer struct {
	wire.StreamAnswer
	relayed bool // the request goes through another daemon
}

// stream forwards a request about an `env exec` command's input or output to the host that runs the command. If the
// host is unreachable, stream returns an empty answer instead of an error, because the command itself keeps running.
func (a API) stream(r *http.Request, question wire.StreamRequest) (model.Command, streamAnswer, error) {
	const pause, limit = 25 * time.Millisecond, 2 * time.Second // Give up after 2 s, because a client tries another daemon after 3 s.
	c, host, err := a.ownExec(r)
	if err != nil {
		return c, streamAnswer{}, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), limit)
	defer cancel()
	question.Command = c.ID
	answer, err := a.Stream(ctx, host, c.Environment, question)
	switch {
	case err != nil:
		// The host is unreachable, but it may be reconnecting to another daemon. So do not yet report the
		// output of a running or recently finished command as unavailable.
		answer.Unknown = c.FinishedAt != nil && time.Since(*c.FinishedAt) > time.Minute || c.State == model.CommandLost || c.State == model.CommandMissed
		_ = backoff.Sleep(ctx, 10*pause)
	case !c.State.Final() && (answer.Unknown || answer.End && len(answer.Chunks) == 0):
		_ = backoff.Sleep(ctx, pause)
	}
	return c, streamAnswer{StreamAnswer: answer, relayed: err == nil && host.Node != a.Node}, nil
}

func (a API) commandOutput(_ http.ResponseWriter, r *http.Request) (int, model.CommandOutput, error) {
	after, err := number(r, "after", 0, math.MaxInt)
	if err != nil {
		return 0, model.CommandOutput{}, err
	}
	c, answer, err := a.stream(r, wire.StreamRequest{After: int64(after)})
	out := model.CommandOutput{
		Meta: meta("CommandOutput"), Chunks: append([]model.Chunk{}, answer.Chunks...), Next: max(answer.Next, int64(after)), Dropped: answer.Dropped,
		Relayed: answer.relayed,
	}
	if c.State.Final() && (answer.End || answer.Unknown) {
		c.Log, out.Ended = "", &c
		out.Dropped = out.Dropped || answer.Unknown && c.ExitCode != nil // the host no longer has the rest of the output
	}
	return http.StatusOK, out, err
}

func (a API) commandInput(w http.ResponseWriter, r *http.Request) (int, model.CommandInputResult, error) {
	var in model.CommandInput
	result, signals := model.CommandInputResult{Meta: meta("CommandInputResult")}, []string{"INT", "TERM", "HUP", "QUIT", "KILL", "USR1", "USR2"}
	switch err := access.ReadJSON(w, r, &in); {
	case err != nil:
		return 0, result, err
	case in.Offset < 0 || len(in.Data) > model.MaxCommandData:
		return 0, result, model.ErrInvalid.Because("data: send at most %d bytes, at an offset that is not negative", model.MaxCommandData)
	case in.Signal != "" && (!slices.Contains(signals, in.Signal) || in.Serial < 1):
		return 0, result, model.ErrInvalid.Because("signal: send one of %s, and a serial number of 1 or more", strings.Join(signals, ", "))
	}
	c, answer, err := a.stream(r, wire.StreamRequest{Input: &in})
	result.Taken = answer.Taken || c.State.Final()
	return http.StatusOK, result, err
}

// taskStatuses returns the status of each task in the live revision. A task's schedule may be missing,
// because schedules are stored shortly after the revision goes live.
func (p place) taskStatuses() (tasks []model.TaskStatus) {
	live := p.Tasks()
	for _, name := range slices.Sorted(maps.Keys(live)) {
		// Do not list these tasks, because only the flags of `env backup` and deployments start them.
		if name == model.BackupInitTask || name == model.BackupAcceptTask || name == model.BackupPointTask {
			continue
		}
		var s record.Schedule
		if i := slices.IndexFunc(p.Schedules, func(s record.Schedule) bool { return s.Task == name }); i >= 0 {
			s = p.Schedules[i]
		}
		t := model.TaskStatus{Name: name, Cron: live[name].Cron, Zone: live[name].Zone, NextAt: s.NextAt, Last: s.Last}
		if s.Cron != t.Cron || s.Zone != t.Zone {
			t.NextAt = nil
			if at, err := live[name].Next(p.Now); err == nil { // a task without a cron has no next time
				t.NextAt = &at
			}
		}
		if name == model.BackupDrillTask {
			t.NextAt = p.NextDrill(p.Now)
		}
		if open := p.OpenStart(name); open != nil {
			t.Open = &open.Command
		}
		tasks = append(tasks, t)
	}
	return tasks
}
