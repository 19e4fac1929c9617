// This file calls the routes of environments, rollouts and hosts. An environment's name is PROJECT/NAME.

package client

import (
	"context"
	"strconv"
	"strings"
	"time"

	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// Environments lists environments.
func (c *Client) Environments(ctx context.Context) (service.EnvironmentList, error) {
	return get[service.EnvironmentList](ctx, c, v1("environments"), nil)
}

// Environment returns an environment, with what each host reports.
func (c *Client) Environment(ctx context.Context, name string) (service.Environment, error) {
	return get[service.Environment](ctx, c, below("environments", name), nil)
}

// ChangeEnvironment creates an environment, or changes its settings and keeps the protections that they omit.
func (c *Client) ChangeEnvironment(ctx context.Context, in service.SettingsChange) (service.Environment, error) {
	return post[service.Environment](ctx, c, below("environments", in.Settings.Name)+"/settings", "", in)
}

// SetEnvironment is like [Client.ChangeEnvironment] for a change that removes no protection.
func (c *Client) SetEnvironment(ctx context.Context, in service.Settings) (service.Environment, error) {
	return post[service.Environment](ctx, c, v1("environments"), "", in)
}

// ReplaceEnvironment is like SetEnvironment, but also overwrites an access rule on the hosts that is newer
// than the database's. Hosts can have such a rule after the database was restored, and normally keep it.
func (c *Client) ReplaceEnvironment(ctx context.Context, in service.Settings) (service.Environment, error) {
	return post[service.Environment](ctx, c, v1("environments")+"?replace_access=true", "", in)
}

// DeleteEnvironment deletes a stopped environment.
func (c *Client) DeleteEnvironment(ctx context.Context, name string) (service.Environment, error) {
	return postOnce[service.Environment](ctx, c, below("environments", name)+"/delete", noFields{})
}

// BeginEnvironmentMaintenance makes the environment's hosts answer visitors with a maintenance page.
func (c *Client) BeginEnvironmentMaintenance(ctx context.Context, name string, in service.MaintenanceRequest) (service.Environment, error) {
	path := below("environments", name) + "/maintenance/on"
	if in.Moves != "" {
		path += "?" + query("moves", in.Moves).Encode()
	} else if in.MovesFleet {
		path += "?moves_fleet=true"
	}
	return postOnce[service.Environment](ctx, c, path, in)
}

// AmendEnvironmentMaintenance is like BeginEnvironmentMaintenance, but preserves some settings if the
// environment is already in maintenance. The parameter "keep" lists those settings by their JSON names.
func (c *Client) AmendEnvironmentMaintenance(ctx context.Context, name string, in service.MaintenanceRequest, keep []string) (service.Environment, error) {
	return postOnce[service.Environment](ctx, c, below("environments", name)+"/maintenance/on?"+query("keep", strings.Join(keep, ",")).Encode(), in)
}

// EndEnvironmentMaintenance lets visitors reach the environment's application again.
func (c *Client) EndEnvironmentMaintenance(ctx context.Context, name string) (service.Environment, error) {
	return postOnce[service.Environment](ctx, c, below("environments", name)+"/maintenance/off", noFields{})
}

// PlanRollout says what a deployment would do now.
func (c *Client) PlanRollout(ctx context.Context, environment string, in service.RolloutRequest) (service.Plan, error) {
	q := query("version", in.Version)
	if in.Absent != nil {
		q.Set("absent", strconv.Itoa(*in.Absent))
	}
	return get[service.Plan](ctx, c, below("environments", environment)+"/plan", q)
}

// PlanRollback says what a rollback would do now. A version of "" means the one before.
func (c *Client) PlanRollback(ctx context.Context, environment, version string) (service.Plan, error) {
	return get[service.Plan](ctx, c, below("environments", environment)+"/plan", query("version", version, "rollback", "true"))
}

// PlanPromotion says whether an environment would take a version from the channel that it follows.
func (c *Client) PlanPromotion(ctx context.Context, environment, version string, rollback bool) (service.Plan, error) {
	q := query("version", version, "promotion", "true", "rollback", strconv.FormatBool(rollback))
	return get[service.Plan](ctx, c, below("environments", environment)+"/plan", q)
}

// PlanUndo says what undoing an environment's newest migration would do, or all that have followed the version to, if that is not "".
func (c *Client) PlanUndo(ctx context.Context, environment, to string) (service.UndoPlan, error) {
	return get[service.UndoPlan](ctx, c, below("environments", environment)+"/undo", query("to", to))
}

// UndoByID returns an undo that has begun, with its progress or its outcome.
func (c *Client) UndoByID(ctx context.Context, environment, id string) (service.UndoPlan, error) {
	return get[service.UndoPlan](ctx, c, below("environments", environment)+"/undo", query("id", id))
}

// Undos lists an environment's last undos.
func (c *Client) Undos(ctx context.Context, environment string) (service.UndoList, error) {
	return get[service.UndoList](ctx, c, below("environments", environment)+"/undos", nil)
}

// Undo begins, continues or cancels an undo. It may be repeated.
func (c *Client) Undo(ctx context.Context, environment string, in service.UndoRequest) (service.UndoPlan, error) {
	return post[service.UndoPlan](ctx, c, below("environments", environment)+"/undo", "", in)
}

// RequestRollout asks to deploy, roll back, restart or stop.
func (c *Client) RequestRollout(ctx context.Context, key, environment string, action service.Action, in service.RolloutRequest) (service.Rollout, error) {
	return post[service.Rollout](ctx, c, below("environments", environment+"/"+string(action)), key, in)
}

// Rollouts lists an environment's rollouts, newest first.
func (c *Client) Rollouts(ctx context.Context, environment string, p Page) (service.RolloutList, error) {
	return get[service.RolloutList](ctx, c, below("environments", environment)+"/rollouts", p.query())
}

// Rollout returns a rollout with its hosts and its receipt.
func (c *Client) Rollout(ctx context.Context, id string) (service.Rollout, error) {
	return get[service.Rollout](ctx, c, v1("rollouts", id), nil)
}

// AwaitRollout is a long-polling version of Rollout. The daemon responds once the rollout has finished and its hosts
// have switched, or after the given duration, which is capped at two seconds.
func (c *Client) AwaitRollout(ctx context.Context, id string, wait time.Duration) (service.Rollout, error) {
	return get[service.Rollout](ctx, c, v1("rollouts", id), query("wait_ms", number(int(wait.Milliseconds()))))
}

// AbortRollout aborts a rollout, and reverts its hosts to the prior revision.
func (c *Client) AbortRollout(ctx context.Context, id string) (service.Rollout, error) {
	return post[service.Rollout](ctx, c, v1("rollouts", id, "abort"), "", noFields{})
}

// ServiceLogs returns the last lines of a service's output. An empty host name selects all hosts. A line count of 0 selects the daemon's default.
func (c *Client) ServiceLogs(ctx context.Context, environment, host string, lines int) (service.Logs, error) {
	return get[service.Logs](ctx, c, below("environments", environment)+"/logs", query("host", host, "lines", number(lines)))
}

// Hosts lists the fleet's hosts, which are the machines that run services.
func (c *Client) Hosts(ctx context.Context) (service.HostList, error) {
	return get[service.HostList](ctx, c, v1("hosts"), nil)
}

// LabelHost changes a host's labels.
func (c *Client) LabelHost(ctx context.Context, name string, in service.LabelRequest) (service.Host, error) {
	return post[service.Host](ctx, c, v1("hosts", name, "labels"), "", in)
}

// RemoveHost forgets a host that is gone.
func (c *Client) RemoveHost(ctx context.Context, name string) (service.Host, error) {
	return postOnce[service.Host](ctx, c, v1("hosts", name, "remove"), noFields{})
}

// FollowServiceLog returns the new log lines of a service on one host. Pass the field Next of the previous response as the last argument.
func (c *Client) FollowServiceLog(ctx context.Context, environment, host, after string) (service.Logs, error) {
	return get[service.Logs](ctx, c, below("environments", environment)+"/logs", query("host", host, "after", after))
}

// SearchServiceLog returns one page of the lines in a host's log that match q. The search covers only the last "lines" matches, or all if that
// is 0. Pass "" as "after" for the first page, and the previous page's Next for each later one. If host is "", the result only lists the hosts.
func (c *Client) SearchServiceLog(ctx context.Context, environment, host string, q service.LogQuery, lines int, after string) (service.Logs, error) {
	in := logParameters(host, q, lines, after)
	in.Set("paged", "true")
	return get[service.Logs](ctx, c, below("environments", environment)+"/logs", in)
}

// RunTask starts a task of the live revision now.
func (c *Client) RunTask(ctx context.Context, key, environment, task string) (service.Command, error) {
	return post[service.Command](ctx, c, below("environments", environment+"/tasks/"+task+"/run"), key, noFields{})
}

// CancelTask stops the current run of a task. It returns before that run has ended.
func (c *Client) CancelTask(ctx context.Context, environment, task string) (service.Command, error) {
	return post[service.Command](ctx, c, below("environments", environment+"/tasks/"+task+"/cancel"), "", noFields{})
}

// CancelCommand stops a running command. It returns before the command has ended.
func (c *Client) CancelCommand(ctx context.Context, environment, id string) (service.Command, error) {
	return post[service.Command](ctx, c, below("environments", environment+"/commands/"+id+"/cancel"), "", noFields{})
}

// Preview returns the state of a preview, which need not exist.
func (c *Client) Preview(ctx context.Context, name string) (service.Preview, error) {
	return get[service.Preview](ctx, c, below("previews", name), nil)
}

// ShipPreview gives a preview a version, and creates it unless it exists. It returns before that version runs.
func (c *Client) ShipPreview(ctx context.Context, name string, in service.PreviewRequest) (service.Preview, error) {
	return post[service.Preview](ctx, c, below("previews", name), "", in)
}

// DeletePreview begins to erase a preview.
func (c *Client) DeletePreview(ctx context.Context, name string, in service.PreviewDeletion) (service.Preview, error) {
	return post[service.Preview](ctx, c, below("previews", name)+"/delete", "", in)
}

// StagingCopy returns the progress of the last refill or deletion of a staging copy.
func (c *Client) StagingCopy(ctx context.Context, name string) (service.StagingCopy, error) {
	return get[service.StagingCopy](ctx, c, below("environments", name)+"/copy", nil)
}

// Refill begins to give a staging copy the versions and the data of its originals.
func (c *Client) Refill(ctx context.Context, name string, in service.RefillRequest) (service.StagingCopy, error) {
	return post[service.StagingCopy](ctx, c, below("environments", name)+"/copy/refill", "", in)
}

// DeleteCopy begins to stop and delete the environments of a staging copy.
func (c *Client) DeleteCopy(ctx context.Context, name string, in service.CopyDeletion) (service.StagingCopy, error) {
	return post[service.StagingCopy](ctx, c, below("environments", name)+"/copy/delete", "", in)
}

// Exec runs a command with the live revision on one host. Read its output with CommandOutput.
func (c *Client) Exec(ctx context.Context, key, environment string, in service.ExecRequest) (service.Command, error) {
	return post[service.Command](ctx, c, below("environments", environment)+"/exec", key, in)
}

// Commands lists the executions of a task, newest first. If task is "", it lists those of all tasks, and also the commands started with Exec.
func (c *Client) Commands(ctx context.Context, environment, task string, p Page) (service.CommandList, error) {
	return get[service.CommandList](ctx, c, below("environments", environment)+"/commands", p.query("task", task))
}

// Command returns a command, with its log once it has ended.
func (c *Client) Command(ctx context.Context, environment, id string) (service.Command, error) {
	return get[service.Command](ctx, c, below("environments", environment+"/commands/"+id), nil)
}

// CommandOutput waits up to a second for the output of an Exec. For the parameter "after", pass 0 in
// the first call, and then the field Next of the previous response.
func (c *Client) CommandOutput(ctx context.Context, environment, id string, after int64) (service.CommandOutput, error) {
	return get[service.CommandOutput](ctx, c, below("environments", environment+"/commands/"+id)+"/output", query("after", number(after)))
}

// SendCommandInput sends input, a signal or a window size to a command that Exec has started. Repeat the call until the result has Taken set.
func (c *Client) SendCommandInput(ctx context.Context, environment, id string, in service.CommandInput) (service.CommandInputResult, error) {
	return post[service.CommandInputResult](ctx, c, below("environments", environment+"/commands/"+id)+"/input", "", in)
}
