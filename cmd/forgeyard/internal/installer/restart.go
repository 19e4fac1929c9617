// Restarting one role of one host without costing the quorum, a job or a request, and waiting until it is back.

package installer

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/transport/pki"
)

const (
	readyWithin = 2 * time.Minute
	spareWithin = 20 * time.Second // the quorum may still be catching up on the host before
	callTimeout = 10 * time.Second
	pollEvery   = 250 * time.Millisecond
	watchEvery  = time.Second
)

// call asks the daemons on these hosts, in turn, as the folder's admin.
func call[T any](ctx context.Context, in Installer, hosts []string, method func(*client.Client, context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return callPatiently(ctx, in, hosts, method)
}

// callPatiently is call without a time limit.
func callPatiently[T any](ctx context.Context, in Installer, hosts []string, method func(*client.Client, context.Context) (T, error)) (answer T, err error) {
	admin := filepath.Join(in.Dir, "admin")
	authorities, err := os.ReadFile(filepath.Join(admin, pki.CAFile))
	if err != nil {
		return answer, err
	}
	pair, err := tls.LoadX509KeyPair(filepath.Join(admin, "admin.crt"), filepath.Join(admin, "admin.key"))
	if err != nil {
		return answer, err
	}
	security := client.Security{Certificate: &pair}
	if security.Authorities, err = pki.ParseAuthorities(authorities); err != nil {
		return answer, err
	}
	var endpoints []string
	for _, host := range hosts {
		endpoints = append(endpoints, "https://"+net.JoinHostPort(host, "7480"))
	}
	c, err := client.NewSecured(endpoints, security)
	if err != nil {
		return answer, err
	}
	defer c.Close()
	return method(c, ctx)
}

// call1 calls a client method with one argument at any daemon.
func call1[A, T any](ctx context.Context, in Installer, method func(*client.Client, context.Context, A) (T, error), arg A) (T, error) {
	return call(ctx, in, in.Hosts, func(c *client.Client, ctx context.Context) (T, error) { return method(c, ctx, arg) })
}

// poll repeats try until it returns nil or a final error, or the time is over. It returns the last error.
func poll(ctx context.Context, limit time.Duration, try func() (final bool, err error)) error {
	for deadline := time.Now().Add(limit); ; {
		if final, err := try(); err == nil || final || time.Now().After(deadline) {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(pollEvery):
		}
	}
}

// member finds a host's daemon among the members that these daemons know. Its Node is zero if it is none.
func (in Installer) member(ctx context.Context, host string, asked []string) (row health.MemberRow, all []health.MemberRow, err error) {
	subject, err := in.Certificates().Subject(host, setup.Daemon)
	if err != nil {
		return row, nil, err
	}
	list, err := call(ctx, in, asked, (*client.Client).Members)
	all = slices.DeleteFunc(list.Members, func(m health.MemberRow) bool { return m.State == fsm.Removed })
	if i := slices.IndexFunc(all, func(m health.MemberRow) bool { return m.Node.String() == subject.ID }); i >= 0 {
		row = all[i]
	}
	return row, all, err
}

func countVoters(members []health.MemberRow) int {
	return len(slices.DeleteFunc(slices.Clone(members), func(m health.MemberRow) bool { return m.Role != fsm.Voter }))
}

// inOrder returns the plans of the hosts that have a role. Daemons that do not answer come first, because the quorum
// cannot spare another before them. The leader comes last, so leadership moves once.
func (in Installer) inOrder(ctx context.Context, p Plan, r setup.Role) []HostPlan {
	hosts := slices.DeleteFunc(slices.Clone(p.Hosts), func(h HostPlan) bool { return !in.Has(h.Host, r) })
	if r != setup.Daemon {
		return hosts
	}
	rank := map[string]int{}
	for _, h := range hosts {
		if row, _, err := in.member(ctx, h.Host, []string{h.Host}); err != nil {
			rank[h.Host] = -1
		} else if row.Leader {
			rank[h.Host] = 1
		}
	}
	slices.SortStableFunc(hosts, func(a, b HostPlan) int { return rank[a.Host] - rank[b.Host] })
	return hosts
}

// process is what the fleet knew of a role's process before it was restarted.
type process struct {
	id      string    // a daemon's incarnation, or an agent's session
	stopped time.Time // a link's last contact
}

// restart restarts a role's unit once the fleet can spare it.
func (in Installer) restart(ctx context.Context, host string, r setup.Role) error {
	before, undrain, err := in.spare(ctx, host, r)
	if err == nil {
		err = in.restartNow(ctx, host, r, before)
	}
	return errors.Join(err, undrain())
}

// spare waits until the fleet can do without a role's process. The caller must call undrain even after an error.
func (in Installer) spare(ctx context.Context, host string, r setup.Role) (before process, undrain func() error, err error) {
	switch r {
	case setup.Agent, setup.TrustedAgent:
		return in.spareAgent(ctx, host, r)
	case setup.Daemon:
		before, err = in.spareDaemon(ctx, host)
	}
	return before, func() error { return nil }, err
}

func (in Installer) restartNow(ctx context.Context, host string, r setup.Role, before process) error {
	unit := r.Units()[len(r.Units())-1]
	in.Note("%s: restarting %s", host, unit)
	if _, err := in.change(ctx, host, "restart", nil, string(unit)); err != nil {
		return errors.Join(err, in.watch(ctx, host, unit))
	}
	if r == setup.DeployHost { // any later report comes from the new process
		if link, err := in.link(ctx, host); err == nil && link.LastSeen != nil {
			before.stopped = *link.LastSeen
		}
	}
	return in.await(ctx, host, r, before)
}

// spareDaemon makes the same check as `cluster can-stop`. A fleet with one voter can never spare that voter, so it is
// restarted anyway.
func (in Installer) spareDaemon(ctx context.Context, host string) (before process, err error) {
	err = poll(ctx, spareWithin, func() (bool, error) {
		row, all, err := in.member(ctx, host, in.Hosts)
		before.id = row.Incarnation.String()
		if err != nil || row.Node.IsZero() || countVoters(all) == 1 {
			return false, err
		}
		answer, err := call1(ctx, in, (*client.Client).WhatIf, []string{row.Node.String()})
		if err == nil && !answer.Allowed {
			err = errors.New(answer.Reason)
			if len(all) == 2 {
				err = fmt.Errorf("%w; add a third with forgeyard fleet add daemon MACHINE", err)
			}
		}
		return false, err
	})
	if err != nil && ctx.Err() == nil {
		err = errBlocked.Because("the daemon on %s was not restarted: %v", host, err)
	}
	return before, err
}

// spareAgent drains an agent and waits for its jobs. undrain ends the drain, unless somebody else had asked for it.
func (in Installer) spareAgent(ctx context.Context, host string, r setup.Role) (before process, undrain func() error, err error) {
	id, why := r.ID(host), runner.AgentRequest{Reason: "forgeyard fleet"}
	send := func(ctx context.Context, method func(*client.Client, context.Context, string, runner.AgentRequest) (runner.AgentDocument, error)) error {
		_, err := call(ctx, in, in.Hosts, func(c *client.Client, ctx context.Context) (runner.AgentDocument, error) {
			return method(c, ctx, id, why)
		})
		return err
	}
	undrain = func() error { return nil }
	agent, err := call1(ctx, in, (*client.Client).Agent, id)
	if isMissing(err) {
		return before, undrain, nil
	} else if err != nil {
		return before, undrain, err
	}
	before.id = agent.Session
	if agent.DrainRequestedAt == nil {
		undrain = func() error { return send(context.WithoutCancel(ctx), (*client.Client).UndrainAgent) }
		if err := send(ctx, (*client.Client).DrainAgent); err != nil {
			return before, undrain, err
		}
	}
	waiting := 0
	err = poll(ctx, in.JobWait, func() (bool, error) {
		agent, err := call1(ctx, in, (*client.Client).Agent, id)
		if err != nil || agent.Held == 0 {
			return false, err
		}
		if agent.Held != waiting {
			waiting = agent.Held
			in.Note("%s: waiting for the agent's jobs to end: %d", host, waiting)
		}
		return false, errBlocked.Because("the agent on %s still runs jobs after %s", host, in.JobWait).Hinted("repeat the command, or raise --job-wait")
	})
	return before, undrain, err
}

func isMissing(err error) bool {
	var refused *client.Error
	return errors.As(err, &refused) && refused.Problem.Code == "FY-API-002"
}

// watch returns an error, and shows the unit's last lines, if its process has exited.
func (in Installer) watch(ctx context.Context, host string, unit setup.Unit) error {
	if _, err := run(ctx, host, "watch", nil, string(unit)); err != nil && ctx.Err() == nil {
		in.Show(err.Error())
		return errHost.Because("%s: %s does not start, as the lines above say", host, unit)
	}
	return nil
}

// await waits until the fleet has a role's new process in service. It fails at once if a unit exits.
func (in Installer) await(ctx context.Context, host string, r setup.Role, before process) error {
	var watched, told time.Time
	began := time.Now()
	err := poll(ctx, readyWithin, func() (bool, error) {
		unready := in.ready(ctx, host, r, before)
		if unready != nil && time.Since(watched) < watchEvery {
			return false, unready
		}
		for _, unit := range r.Units() {
			if unit == setup.KeeperUnit && unready == nil {
				continue // it may have restarted long ago
			}
			if err := in.watch(ctx, host, unit); err != nil {
				return true, err
			}
		}
		watched = time.Now()
		if unready != nil && time.Since(began) > 5*time.Second && time.Since(told) > 15*time.Second {
			told = time.Now()
			in.Note("%s: waiting: %v", host, unready)
		}
		return false, unready
	})
	if err == nil || ctx.Err() != nil || errors.Is(err, errHost) {
		return errors.Join(ctx.Err(), err)
	}
	if lines, unread := run(ctx, host, "journal", nil, string(r.Units()[len(r.Units())-1])); unread == nil {
		in.Show(string(lines))
	}
	return errHost.Because("%s is not ready after %s: %v", host, readyWithin, err)
}

// ready returns nil if a role is in service with a new process, and otherwise the reason why it is not.
func (in Installer) ready(ctx context.Context, host string, r setup.Role, before process) error {
	switch r {
	case setup.Agent, setup.TrustedAgent:
		agent, err := call1(ctx, in, (*client.Client).Agent, r.ID(host))
		if isMissing(err) || err == nil && (agent.Session == before.id || agent.Node == "" || agent.State == runner.AgentAway) {
			return errors.New("the agent has not connected; it needs UDP 7444 to the daemons")
		}
		return err
	case setup.DeployHost:
		link, err := in.link(ctx, host)
		if err == nil && (!link.Present || link.LastSeen == nil || !link.LastSeen.After(before.stopped)) {
			return errors.New(cmp.Or(link.KeeperError, "the host has not connected; it needs UDP 7444 to the daemons"))
		}
		return err
	}
	row, _, err := in.member(ctx, host, []string{host})
	switch {
	case err != nil:
		return err
	case row.Node.IsZero():
		return errors.New("it has not joined; daemons need UDP 7443 to each other")
	case row.Incarnation.String() == before.id || row.Health != health.MemberHealthy:
		return errors.New(cmp.Or(row.Reason, "the cluster does not count its new process as healthy yet"))
	case row.State == fsm.Draining: // it stays unready until an operator undrains it
		return nil
	}
	_, err = call(ctx, in, []string{host}, (*client.Client).Ready)
	return err
}

// completeVoters waits until the fleet has all its voters, and promotes a learner if a voter was removed. It then checks that
// every daemon of the plan is ready, including those that this command has not changed.
func (in Installer) completeVoters(ctx context.Context, p Plan) error {
	daemons := in.inOrder(ctx, p, setup.Daemon)
	for _, h := range daemons {
		if in.ready(ctx, h.Host, setup.Daemon, process{}) != nil {
			if err := in.await(ctx, h.Host, setup.Daemon, process{}); err != nil {
				return err
			}
		}
	}
	if len(daemons) == 0 {
		return nil
	}
	err := poll(ctx, readyWithin, func() (bool, error) {
		_, all, err := in.member(ctx, daemons[0].Host, []string{daemons[0].Host})
		learners := slices.DeleteFunc(slices.Clone(all), func(m health.MemberRow) bool { return m.Role != fsm.Learner })
		if err != nil || countVoters(all) >= in.Voters() || len(learners) == 0 {
			return false, err
		}
		// Use the order of fleet.yaml, in which the daemons also ask for their own promotion.
		for _, host := range in.Hosts {
			if row, _, _ := in.member(ctx, host, []string{daemons[0].Host}); row.Role == fsm.Learner {
				_, err = call1(ctx, in, (*client.Client).PromoteMember, model.PromoteRequest{Node: row.Node.String()})
				return false, errors.Join(fmt.Errorf("%d of %d daemons vote", countVoters(all), in.Voters()), err)
			}
		}
		return false, nil
	})
	if err != nil && ctx.Err() == nil {
		return errBlocked.Because("%v", err)
	}
	return err
}
