// This file restarts the daemon, an agent or the host processes on one machine, and waits until they
// are back. The restart must not lose the quorum, a job or a request.

package installer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/runner"
)

const (
	readyWithin = 2 * time.Minute
	// spareWithin is the timeout for waiting until the cluster can tolerate stopping a daemon. The wait is
	// needed because the previously restarted daemon may still be catching up.
	spareWithin = 20 * time.Second
	callTimeout = 10 * time.Second
	pollEvery   = 250 * time.Millisecond
	watchEvery  = time.Second
)

// units restarts the systemd units of machines, and waits until they are back in service.
type units struct{ in Installer }

// process identifies the process of a daemon, agent or host before a restart, so that the installer can recognise its replacement.
type process struct {
	id      string    // a daemon's incarnation, or an agent's session
	stopped time.Time // the time of a host's last contact with the daemons
}

// restart restarts a role's systemd unit, once the fleet can tolerate the interruption.
func (u units) restart(ctx context.Context, host string, r setup.Role) error {
	before, undrain, err := u.spare(ctx, host, r)
	if err == nil {
		err = u.restartNow(ctx, host, r, before)
	}
	return errors.Join(err, undrain())
}

// spare waits until the machine's daemon or agent, as selected by r, can be stopped without harming
// the fleet. The caller must call the returned undrain function, even after an error.
func (u units) spare(ctx context.Context, host string, r setup.Role) (before process, undrain func() error, err error) {
	switch r {
	case setup.Agent, setup.TrustedAgent:
		return u.spareAgent(ctx, host, r)
	case setup.Daemon:
		before, err = u.spareDaemon(ctx, host)
	}
	return before, func() error { return nil }, err
}

func (u units) restartNow(ctx context.Context, host string, r setup.Role, before process) error {
	unit := r.MainUnit()
	u.in.Note("%s: restarting %s", host, unit)
	if _, err := u.in.change(ctx, host, machine.Restart, nil, string(unit)); err != nil {
		return errors.Join(err, u.watch(ctx, host, unit))
	}
	if r == setup.DeployHost { // Note when the host was last seen. Any later contact must come from the restarted process.
		if link, err := u.in.link(ctx, u.in.label(host)); err == nil && link.LastSeen != nil {
			before.stopped = *link.LastSeen
		}
	}
	return u.await(ctx, host, r, before)
}

// spareDaemon waits until the daemon on host can be stopped safely, using the same check as `cluster
// can-stop`. The check is skipped in a fleet with one voter, where it could never pass.
func (u units) spareDaemon(ctx context.Context, host string) (before process, err error) {
	err = poll(ctx, spareWithin, func() (bool, error) {
		row, all, err := u.in.member(ctx, host, u.in.Folder.Hosts)
		before.id = row.Incarnation.String()
		// Restart the only daemon even if it does not answer, because it may need this restart to become reachable, as after an address change.
		if len(u.in.Folder.Hosts) == 1 && err != nil {
			return true, ctx.Err()
		}
		if err != nil || row.Node.IsZero() || countVoters(all) == 1 {
			return false, err
		}
		answer, err := call1(ctx, u.in, API.WhatIf, []string{row.Node.String()})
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

// spareAgent drains an agent and waits for its jobs to finish, so that a restart does not interrupt them.
// The returned function lets the agent take jobs again, unless someone else had already drained it.
func (u units) spareAgent(ctx context.Context, host string, r setup.Role) (before process, undrain func() error, err error) {
	id, why := r.ID(u.in.Folder.NameOf(host)), runner.AgentRequest{Reason: "forgeyard fleet"}
	send := func(ctx context.Context, method func(API, context.Context, string, runner.AgentRequest) (runner.AgentDocument, error)) error {
		_, err := call(ctx, u.in, u.in.Folder.Hosts, func(c API, ctx context.Context) (runner.AgentDocument, error) {
			return method(c, ctx, id, why)
		})
		return err
	}
	undrain = func() error { return nil }
	agent, err := call1(ctx, u.in, API.Agent, id)
	if isMissing(err) {
		return before, undrain, nil
	} else if err != nil {
		return before, undrain, err
	}
	before.id = agent.Session
	if agent.DrainRequestedAt == nil {
		undrain = func() error {
			err := send(context.WithoutCancel(ctx), API.UndrainAgent)
			// Print a warning here, because the CLI may report only an earlier error. The operator must undrain
			// the agent by hand: repeating the interrupted command would not do it.
			if err != nil {
				u.in.Note("%s: the agent may still be drained; to let it take jobs again: forgeyard agents undrain %s", host, id)
			}
			return err
		}
		if err := send(ctx, API.DrainAgent); err != nil {
			return before, undrain, err
		}
	}
	waiting := 0
	err = poll(ctx, u.in.JobWait, func() (bool, error) {
		agent, err := call1(ctx, u.in, API.Agent, id)
		if err != nil || agent.Held == 0 {
			return false, err
		}
		if agent.Held != waiting {
			waiting = agent.Held
			u.in.Note("%s: waiting for the agent's jobs to finish (%d left)", host, waiting)
		}
		return false, plan.ErrBlocked.Because("the agent on %s still runs jobs after %s", host, u.in.JobWait).Hinted("repeat the command, or raise --job-wait")
	})
	return before, undrain, err
}

// drain stops an agent from taking new jobs, and waits for its running jobs. It undoes the drain only if it fails.
func (u units) drain(ctx context.Context, host string, r setup.Role) error {
	_, undrain, err := u.spareAgent(ctx, host, r)
	if err != nil {
		return errors.Join(err, undrain())
	}
	return nil
}

// checkReady waits until the machine's process for r, such as its daemon or agent, is ready. In the
// common case that it is ready already, checkReady returns after a single check.
func (u units) checkReady(ctx context.Context, host string, r setup.Role) error {
	if u.ready(ctx, host, r, process{}) == nil {
		return nil
	}
	return u.await(ctx, host, r, process{})
}

// watch checks that a systemd unit is still running. If its process has exited, it shows the unit's last log lines and returns an error.
func (u units) watch(ctx context.Context, host string, unit setup.Unit) error {
	if _, err := u.in.Machines.Run(ctx, host, machine.Watch, nil, string(unit)); err != nil && ctx.Err() == nil {
		u.in.Show(err.Error())
		return errHost.Because("%s: %s does not start; see the output above", host, unit)
	}
	return nil
}

// await waits until the restarted process for role r on host is ready. It fails at once if one of the role's systemd units exits.
func (u units) await(ctx context.Context, host string, r setup.Role, before process) error {
	var watched, told time.Time
	began := time.Now()
	err := poll(ctx, readyWithin, func() (bool, error) {
		unready := u.ready(ctx, host, r, before)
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
			u.in.Note("%s: waiting: %v", host, unready)
		}
		return false, unready
	})
	if err == nil || ctx.Err() != nil || errors.Is(err, errHost) {
		return errors.Join(ctx.Err(), err)
	}
	if lines, unread := u.in.Machines.Run(ctx, host, machine.Journal, nil, string(r.MainUnit())); unread == nil {
		u.in.Show(string(lines))
	}
	return errHost.Because("%s is not ready after %s: %v", host, readyWithin, err)
}

// ready checks that a restarted daemon, agent or host is back in service with a new process. If it is not, the error says why.
func (u units) ready(ctx context.Context, host string, r setup.Role, before process) error {
	switch r {
	case setup.Agent, setup.TrustedAgent:
		agent, err := call1(ctx, u.in, API.Agent, r.ID(u.in.Folder.NameOf(host)))
		if isMissing(err) || err == nil && (agent.Session == before.id || agent.Node == "" || agent.State == runner.AgentAway) {
			return errors.New("the agent has not connected; it needs UDP 7444 to the daemons")
		}
		return err
	case setup.DeployHost:
		link, err := u.in.link(ctx, u.in.label(host))
		if err == nil && (!link.Present || link.LastSeen == nil || !link.LastSeen.After(before.stopped)) {
			return errors.New(cmp.Or(link.KeeperError, "the host has not connected; it needs UDP 7444 to the daemons"))
		}
		return err
	}
	row, _, err := u.in.member(ctx, host, []string{host})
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
	_, err = call(ctx, u.in, []string{host}, API.Ready)
	return err
}
