// The routes of environments, rollouts and hosts. An environment is named PROJECT/NAME.

package client

import (
	"context"
	"strconv"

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

// SetEnvironment stores an environment's settings.
func (c *Client) SetEnvironment(ctx context.Context, in service.Settings) (service.Environment, error) {
	return post[service.Environment](ctx, c, v1("environments"), "", in)
}

// DeleteEnvironment deletes a stopped environment.
func (c *Client) DeleteEnvironment(ctx context.Context, name string) (service.Environment, error) {
	return postOnce[service.Environment](ctx, c, below("environments", name)+"/delete", noFields{})
}

// PlanRollout says what deploying a version would do now; "" is the live one. absent is how many hosts may be left out,
// nil for the environment's setting.
func (c *Client) PlanRollout(ctx context.Context, name, version string, absent *int) (service.Plan, error) {
	q := query("version", version)
	if absent != nil {
		q.Set("absent", strconv.Itoa(*absent))
	}
	return get[service.Plan](ctx, c, below("environments", name)+"/plan", q)
}

// ServiceLogs returns the last lines of a service's output on a host, or on all for "". Lines 0 is the daemon's default.
func (c *Client) ServiceLogs(ctx context.Context, name, host string, lines int) (service.Logs, error) {
	return get[service.Logs](ctx, c, below("environments", name)+"/logs", query("host", host, "lines", number(lines)))
}

// Rollouts lists an environment's rollouts, newest first.
func (c *Client) Rollouts(ctx context.Context, name string, p Page) (service.RolloutList, error) {
	return get[service.RolloutList](ctx, c, below("environments", name)+"/rollouts", p.query())
}

// RequestRollout deploys, rolls back, restarts or stops an environment's service.
func (c *Client) RequestRollout(ctx context.Context, key, name string, action service.Action, in service.RolloutRequest) (service.Rollout, error) {
	return post[service.Rollout](ctx, c, below("environments", name+"/"+string(action)), key, in)
}

// Rollout returns a rollout with its hosts and its receipt.
func (c *Client) Rollout(ctx context.Context, id string) (service.Rollout, error) {
	return get[service.Rollout](ctx, c, v1("rollouts", id), nil)
}

// AbortRollout aborts a rollout, so that all its hosts switch back.
func (c *Client) AbortRollout(ctx context.Context, id string) (service.Rollout, error) {
	return post[service.Rollout](ctx, c, v1("rollouts", id, "abort"), "", noFields{})
}

// Hosts lists the hosts of services.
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
