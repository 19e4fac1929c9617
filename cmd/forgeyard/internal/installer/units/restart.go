// Package units restarts the daemon, an agent or the host processes on one machine, and waits until they
// are back. The restart must not lose the quorum, a job or a request.
package units

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

const watchEvery = time.Second

// Control restarts the systemd units of machines, and waits until they are back in service.
type Control struct {
	Fleet   installer.Fleet
	JobWait time.Duration // JobWait is how long an agent's jobs may run before it is restarted.
}

// Process identifies the process of a daemon, agent or host before a restart, so that the installer can recognise its replacement.
type Process struct {
	id      string    // a daemon's incarnation, or an agent's session
	Stopped time.Time // the time of a host's last contact with the daemons
	isLink  bool      // only a host's link was restarted, so its keeper may still be an outdated one
}

// Restart restarts a role's systemd unit, once the fleet can tolerate the interruption.
func (u Control) Restart(ctx context.Context, host string, r setup.Role) error {
	before, undrain, err := u.spare(ctx, host, r)
	if err == nil {
		err = u.restartNow(ctx, host, r, before)
	}
	return errors.Join(err, undrain())
}

// spare waits until the machine's daemon or agent, as selected by r, can be stopped without harming
// the fleet. The caller must call the returned undrain function, even after an error.
func (u Control) spare(ctx context.Context, host string, r setup.Role) (before Process, undrain func() error, err error) {
	switch r {
	case setup.Agent, setup.TrustedAgent:
		return u.SpareAgent(ctx, host, r)
	case setup.Daemon:
		before, err = u.spareDaemon(ctx, host)
	}
	return before, func() error { return nil }, err
}

func (u Control) restartNow(ctx context.Context, host string, r setup.Role, before Process) error {
	unit := r.MainUnit()
	u.Fleet.Note("%s: restarting %s", host, unit)
	if _, err := u.Fleet.Change(ctx, host, machine.Restart, nil, string(unit)); err != nil {
		return errors.Join(err, u.watch(ctx, host, unit))
	}
	if r == setup.DeployHost { // Note when the host was last seen. Any later contact must come from the restarted process.
		before.isLink = true
		if link, err := u.Fleet.Link(ctx, u.Fleet.HostName(host)); err == nil && link.LastSeen != nil {
			before.Stopped = *link.LastSeen
		}
	}
	return u.Await(ctx, host, r, before)
}

// spareDaemon waits until the daemon on host can be stopped safely, using the same check as `cluster
// can-stop`. The check is skipped in a fleet with one voter, where it could never pass.
func (u Control) spareDaemon(ctx context.Context, host string) (before Process, err error) {
	err = envops.Until(ctx, installer.SpareWithin, installer.PollEvery, func() (bool, error) {
		row, all, err := u.Fleet.Member(ctx, host, u.Fleet.Folder.Hosts)
		before.id = row.Incarnation.String()
		// Restart the only daemon even if it does not answer, because it may need this restart to become reachable, as after an address change.
		if len(u.Fleet.Folder.Hosts) == 1 && err != nil {
			return true, ctx.Err()
		}
		if err != nil || row.Node.IsZero() || installer.CountVoters(all) == 1 {
			return false, err
		}
		answer, err := installer.Call1(ctx, u.Fleet, installer.API.WhatIf, []string{row.Node.String()})
		if err == nil && !answer.Allowed {
			err = errors.New(answer.Reason)
			if len(all) == 2 {
				err = fmt.Errorf("%w; add a third daemon with forgeyard fleet add daemon MACHINE", err)
			}
		}
		return false, err
	})
	if err != nil && ctx.Err() == nil {
		err = plan.ErrBlocked.Because("the daemon on %s was not restarted: %v", host, err)
	}
	return before, err
}

// SpareAgent drains an agent and waits for its jobs to finish, so that a restart does not interrupt them.
// The returned function lets the agent take jobs again, unless someone else had already drained it.
func (u Control) SpareAgent(ctx context.Context, host string, r setup.Role) (before Process, undrain func() error, err error) {
	id, why := r.ID(u.Fleet.Folder.NameOf(host)), model.AgentRequest{Reason: "forgeyard fleet"}
	send := func(ctx context.Context, method func(installer.API, context.Context, string, model.AgentRequest) (model.AgentDocument, error)) error {
		_, err := installer.Call(ctx, u.Fleet, u.Fleet.Folder.Hosts, func(c installer.API, ctx context.Context) (model.AgentDocument, error) {
			return method(c, ctx, id, why)
		})
		return err
	}
	undrain = func() error { return nil }
	agent, err := installer.Call1(ctx, u.Fleet, installer.API.Agent, id)
	if installer.IsMissing(err) {
		return before, undrain, nil
	} else if err != nil {
		return before, undrain, err
	}
	before.id = agent.Session
	if agent.DrainRequestedAt == nil {
		undrain = func() error {
			err := send(context.WithoutCancel(ctx), installer.API.UndrainAgent)
			// Print a warning here, because the CLI may report only an earlier error. The operator must undrain
			// the agent by hand: repeating the interrupted command would not do it.
			if err != nil {
				u.Fleet.Note("%s: the agent may still be drained; to let it take jobs again: forgeyard agents undrain %s", host, id)
			}
			return err
		}
		if err := send(ctx, installer.API.DrainAgent); err != nil {
			return before, undrain, err
		}
	}
	waiting := 0
	err = envops.Until(ctx, u.JobWait, installer.PollEvery, func() (bool, error) {
		agent, err := installer.Call1(ctx, u.Fleet, installer.API.Agent, id)
		if err != nil || agent.Held == 0 {
			return false, err
		}
		if agent.Held != waiting {
			waiting = agent.Held
			u.Fleet.Note("%s: waiting for the agent's jobs to finish (%d left)", host, waiting)
		}
		return false, plan.ErrBlocked.Because("the agent on %s still runs jobs after %s", host, u.JobWait).Hinted("repeat the command, or raise --job-wait")
	})
	return before, undrain, err
}

// Drain stops an agent from taking new jobs, and waits for its running jobs. It undoes the drain only if it fails.
func (u Control) Drain(ctx context.Context, host string, r setup.Role) error {
	_, undrain, err := u.SpareAgent(ctx, host, r)
	if err != nil {
		return errors.Join(err, undrain())
	}
	return nil
}

// CheckReady waits until the machine's process for r, such as its daemon or agent, is ready. In the
// common case that it is ready already, checkReady returns after a single check.
func (u Control) CheckReady(ctx context.Context, host string, r setup.Role) error {
	if u.Ready(ctx, host, r, Process{}) == nil {
		return nil
	}
	return u.Await(ctx, host, r, Process{})
}

// watch checks that a systemd unit is still running. If its process has exited, it shows the unit's last log lines and returns an error.
func (u Control) watch(ctx context.Context, host string, unit setup.Unit) error {
	if _, err := u.Fleet.Machines.Run(ctx, host, machine.Watch, nil, string(unit)); err != nil && ctx.Err() == nil {
		u.Fleet.Show(err.Error())
		return installer.ErrHost.Because("%s: %s does not start; see the output above", host, unit)
	}
	return nil
}

// usualStart is how long a start may take before its errors are shown. Until then they tend to pass by themselves.
const usualStart = 45 * time.Second

// Await waits until the restarted process for role r on host is ready. It fails at once if one of the role's systemd units exits.
func (u Control) Await(ctx context.Context, host string, r setup.Role, before Process) error {
	var watched, told time.Time
	began := time.Now()
	err := envops.Until(ctx, installer.ReadyWithin, installer.PollEvery, func() (bool, error) {
		unready := u.Ready(ctx, host, r, before)
		if unready != nil && time.Since(watched) < watchEvery {
			return false, unready
		}
		for _, unit := range r.Units() {
			if unit == setup.KeeperUnit && unready == nil {
				continue // Skip the keeper's unit, so that an earlier restart of the keeper does not make this command fail.
			}
			if err := u.watch(ctx, host, unit); err != nil {
				return true, err
			}
		}
		watched = time.Now()
		if unready != nil && time.Since(began) > 5*time.Second && time.Since(told) > 15*time.Second {
			told = time.Now()
			if time.Since(began) < usualStart {
				u.Fleet.Note("%s: waiting for %s to become ready", host, r.MainUnit())
			} else {
				u.Fleet.Note("%s: waiting: %v", host, unready)
			}
		}
		return false, unready
	})
	if err == nil || ctx.Err() != nil || errors.Is(err, installer.ErrHost) {
		return errors.Join(ctx.Err(), err)
	}
	if lines, unread := u.Fleet.Machines.Run(ctx, host, machine.Journal, nil, string(r.MainUnit())); unread == nil {
		u.Fleet.Show(string(lines))
	}
	return installer.ErrHost.Because("%s is not ready after %s: %v", host, installer.ReadyWithin, err)
}

// Ready checks that a restarted daemon, agent or host is back in service with a new process. If it is not, the error says why.
func (u Control) Ready(ctx context.Context, host string, r setup.Role, before Process) error {
	switch r {
	case setup.Agent, setup.TrustedAgent:
		agent, err := installer.Call1(ctx, u.Fleet, installer.API.Agent, r.ID(u.Fleet.Folder.NameOf(host)))
		if installer.IsMissing(err) || err == nil && (agent.Session == before.id || agent.Node == "" || agent.State == model.AgentAway) {
			return errors.New("the agent has not connected; it needs UDP 7444 to the daemons")
		}
		return err
	case setup.DeployHost:
		link, err := u.Fleet.Link(ctx, u.Fleet.HostName(host))
		if err == nil && before.isLink && link.Node != "" && link.HasOutdatedKeeper() {
			return nil
		}
		if err == nil && (!link.Present || link.LastSeen == nil || !link.LastSeen.After(before.Stopped)) {
			return errors.New(cmp.Or(link.KeeperError, "the host has not connected; it needs UDP 7444 to the daemons"))
		}
		return err
	}
	row, _, err := u.Fleet.Member(ctx, host, []string{host})
	switch {
	case err != nil:
		return err
	case row.Node.IsZero():
		return errors.New("the daemon has not joined the cluster; daemons need UDP 7443 to each other")
	case row.Incarnation.String() == before.id || row.Health != health.MemberHealthy:
		return errors.New(cmp.Or(row.Reason, "the cluster does not count its new process as healthy yet"))
	case row.State == fsm.Draining: // Do not wait for a drained daemon, which stays unready until an operator undrains it.
		return nil
	}
	_, err = installer.Call(ctx, u.Fleet, []string{host}, installer.API.Ready)
	return err
}
