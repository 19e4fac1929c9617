// This file has the checks that forgeyard fleet reboot repeats before and after the reboot of a machine.

package reboot

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/units"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	// rebootPollEvery is longer than installer.PollEvery, because each check logs in with ssh or makes the daemons probe each other.
	rebootPollEvery = 2 * time.Second
	rebootNoteEvery = 30 * time.Second
)

// await calls the function check until it returns nil or the limit has passed, and tells the operator what it is waiting for.
func (r *rebooter) await(ctx context.Context, host string, limit time.Duration, check func() error) error {
	nextNote := time.Now().Add(5 * time.Second)
	err := envops.Until(ctx, limit, rebootPollEvery, func() (bool, error) {
		err := check()
		if err != nil && ctx.Err() == nil && time.Now().After(nextNote) {
			nextNote = time.Now().Add(rebootNoteEvery)
			r.fleet.Note("%s: waiting: %v", host, err)
		}
		return false, err
	})
	return errors.Join(ctx.Err(), err)
}

// checkSpare checks that the fleet can do without a machine while it reboots. It returns the machine's
// current state, or an error that says why the reboot must wait. It also updates the forecast of outages.
func (r *rebooter) checkSpare(ctx context.Context, next *target) (before setup.Rebooting, err error) {
	boot, err := r.fleet.Machines.Boot(ctx, next.Host)
	if err != nil {
		return before, err
	}
	if boot.Inhibitors != nil {
		return before, fmt.Errorf("%s is blocking the shutdown; see systemd-inhibit --list on that machine", strings.Join(boot.Inhibitors, " and "))
	}
	before = setup.Rebooting{Host: next.Host, Boot: boot.ID}
	for _, role := range next.Roles {
		if role == setup.Daemon || (units.Control{Fleet: r.fleet}).Ready(ctx, next.Host, role, units.Process{}) == nil {
			before.Roles = append(before.Roles, role)
		}
	}
	status, err := r.readiness(ctx, next.Host)
	if err != nil {
		return before, err
	}
	before.Ready = status == http.StatusOK
	if err := r.forecast(ctx, next); err != nil {
		return before, err
	}
	if err := next.CheckAccepted(); err != nil {
		return before, err
	}
	effects := next.Forecast.Effects
	if effects != nil && effects.Replication != nil {
		before.Standbys = effects.Replication.Streaming
	}
	if effects != nil && effects.Unexamined != "" { // The effects on the environments cannot be predicted, and the operator has accepted that.
		return before, nil
	}
	list, err := installer.Call(ctx, r.fleet, r.fleet.Folder.Hosts, installer.API.Environments)
	for _, e := range list.Environments {
		h, runsHere := installer.HostStatus(e, r.fleet.HostName(next.Host))
		// Wait for rollouts. A reboot would fail one that is in progress on this host, and would interrupt the watch period in
		// which a bad version is rolled back.
		if runsHere && (h.Watching || e.Latest != nil && e.Latest.State == service.Running) {
			return before, fmt.Errorf("a rollout of %s, or the watch period after it, is in progress", e.Name)
		}
		if h.Present && h.Healthy {
			before.Environments = append(before.Environments, e.Name)
		}
	}
	return before, err
}

// checkRebooted returns nil if the machine answers, and has booted since it was told to reboot.
func (r *rebooter) checkRebooted(ctx context.Context, before setup.Rebooting) error {
	switch boot, err := r.fleet.Machines.Boot(ctx, before.Host); {
	case err != nil:
		return fmt.Errorf("the machine does not answer (%s)", strings.Join(strings.Fields(err.Error()), " "))
	case boot.ID == before.Boot:
		return errors.New("the machine has not shut down yet")
	}
	return nil
}

// awaitService waits until the machine has been in service continuously for r.Settle. It times out after limit plus that settling time.
func (r *rebooter) awaitService(ctx context.Context, before setup.Rebooting, limit time.Duration) error {
	settle := r.Settle
	if !slices.ContainsFunc(before.Roles, func(role setup.Role) bool { return !role.IsAgent() }) {
		settle = 0 // Do not wait for a load balancer, because none sends requests to an agent's machine.
	}
	var link units.Process
	var since time.Time
	var lastProblem error
	err := r.await(ctx, before.Host, limit+settle, func() error {
		if err := r.checkInService(ctx, before, &link); err != nil {
			since, lastProblem = time.Time{}, err
			return err
		}
		if since.IsZero() {
			since = time.Now()
		}
		if time.Since(since) < settle {
			return fmt.Errorf("the machine must stay ready for %s, so that a load balancer adds it again", settle)
		}
		return nil
	})
	if err != nil && lastProblem != nil {
		return lastProblem
	}
	return err
}

// checkInService returns nil if everything that worked before the reboot works again. On the first call, it saves the time of the
// host's last contact in link.Stopped. Only reports after that time count, because earlier ones may date from before the reboot.
func (r *rebooter) checkInService(ctx context.Context, before setup.Rebooting, link *units.Process) error {
	if slices.Contains(before.Roles, setup.DeployHost) && link.Stopped.IsZero() {
		host, err := r.fleet.Link(ctx, r.fleet.HostName(before.Host))
		if err != nil {
			return err
		}
		if host.LastSeen != nil {
			link.Stopped = *host.LastSeen
		}
	}
	for _, role := range before.Roles {
		if err := (units.Control{Fleet: r.fleet}).Ready(ctx, before.Host, role, *link); err != nil {
			return fmt.Errorf("the systemd unit %s is not ready: %w", role.MainUnit(), err)
		}
	}
	if err := r.checkEnvironments(ctx, before); err != nil {
		return err
	}
	if err := r.checkReadiness(ctx, before); err != nil {
		return err
	}
	return r.checkStandbys(ctx, before)
}

var statusLine = regexp.MustCompile(`(?m)^HTTP/1\.\d (\d{3})`)

// readiness returns the status that a load balancer's check gets from a machine, or 0 if it gets none.
func (r *rebooter) readiness(ctx context.Context, host string) (int, error) {
	if !r.fleet.Folder.Has(host, setup.DeployHost) {
		return 0, nil
	}
	ip, port := r.fleet.Folder.DomainsAddress()
	out, err := r.fleet.Machines.Run(ctx, host, machine.Ready, nil, ip, port, service.ReadyPath)
	if line := statusLine.FindSubmatch(out); line != nil {
		return strconv.Atoi(string(line[1]))
	}
	return 0, err
}

// checkReadiness checks that a host that was ready for load balancers before the reboot is ready again. checkEnvironments
// does not cover this, because an environment that was broken before the reboot can also delay readiness.
func (r *rebooter) checkReadiness(ctx context.Context, before setup.Rebooting) error {
	if !before.Ready {
		return nil
	}
	status, err := r.readiness(ctx, before.Host)
	if err == nil && status != http.StatusOK {
		return fmt.Errorf("the host does not answer %s with 200, so a load balancer sends it no requests; see: forgeyard env list", service.ReadyPath)
	}
	return err
}

func (r *rebooter) checkEnvironments(ctx context.Context, before setup.Rebooting) error {
	if before.Environments == nil {
		return nil
	}
	list, err := installer.Call(ctx, r.fleet, r.fleet.Folder.Hosts, installer.API.Environments)
	for _, e := range list.Environments {
		h, runsHere := installer.HostStatus(e, r.fleet.HostName(before.Host))
		expected := runsHere && e.HealthState() != "" && slices.Contains(before.Environments, e.Name)
		catchingUp := !h.Current && !h.GaveUp && !h.Holds && h.Rejected == ""
		if expected && (!envops.IsHealthyOn(h) || catchingUp) {
			return fmt.Errorf("%s is not healthy on the rebooted machine: %s; see: forgeyard env status %[1]s", e.Name, cmp.Or(h.Problem, "it is starting"))
		}
	}
	return err
}

func (r *rebooter) checkStandbys(ctx context.Context, before setup.Rebooting) error {
	if before.Standbys == 0 {
		return nil
	}
	w, err := installer.Call1(ctx, r.fleet, installer.API.WhatIf, nil)
	switch {
	case err != nil:
		return err
	case w.Effects == nil || w.Effects.Replication == nil:
		return errors.New("PostgreSQL does not answer")
	case w.Effects.Replication.Streaming < before.Standbys:
		return fmt.Errorf("%d of %d standbys of PostgreSQL are streaming; see: forgeyard cluster doctor", w.Effects.Replication.Streaming, before.Standbys)
	}
	return nil
}
