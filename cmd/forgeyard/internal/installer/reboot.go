// This file implements forgeyard fleet reboot, which reboots one machine at a time.

package installer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// continueWithin is how long an interrupted `fleet reboot` can be resumed. After that the command starts over, because the machines have probably received
// newer updates.
const continueWithin = 24 * time.Hour

// RebootOptions configures Reboot.
type RebootOptions struct {
	// Wait limits how long to wait until a machine is safe to reboot and, separately, how long to wait for
	// it to come back. For a host that runs services, the balancer_wait setting is added.
	Wait time.Duration
	// Settle is how long a machine must stay in service after its reboot, so that a load balancer starts using it again.
	Settle time.Duration
	// Confirm is called once, before the first reboot, if the reboots would cause an outage. An error cancels all reboots.
	Confirm func(outages string) error
}

// Rebooted is the result of Reboot.
type Rebooted struct {
	Hosts []string // Hosts lists the machines that have been rebooted, including Local.
	Local string   // Local names the machine on which the CLI is running, if that is about to reboot. Otherwise it is empty.
}

// rebooter holds the state of one `fleet reboot` command.
type rebooter struct {
	in Installer
	RebootOptions
	progress setup.RebootProgress
	unlock   func()
}

// Reboot reboots the machines one at a time. It stops if the fleet cannot tolerate losing the next machine, or if a
// machine does not come back. If an earlier call for the same machines was interrupted, it resumes from that point.
func (in Installer) Reboot(ctx context.Context, hosts []string, options RebootOptions) (result Rebooted, err error) {
	r := &rebooter{in: in, RebootOptions: options}
	if r.unlock, err = in.lock(ctx); err != nil {
		return result, err
	}
	defer func() { r.unlock() }()
	if err := r.resume(ctx, hosts); err != nil {
		return result, err
	}
	reboots, accepted, err := r.prepare(ctx)
	if err != nil {
		return result, err
	}
	for _, next := range reboots {
		if err := r.reboot(ctx, next, accepted[next.Host]); err != nil {
			return result, err
		}
		if next.Local {
			result.Local = next.Host
			break
		}
	}
	result.Hosts = r.progress.Done
	return result, in.Folder.EndReboots()
}

// resume loads the progress of an interrupted `fleet reboot`, and waits for the machine that was rebooting.
func (r *rebooter) resume(ctx context.Context, hosts []string) (err error) {
	if r.progress, err = r.in.Folder.RebootProgress(); err != nil {
		return err
	}
	if !slices.Equal(r.progress.Machines, hosts) || time.Since(r.progress.Updated) > continueWithin {
		r.progress = setup.RebootProgress{Machines: hosts}
		return nil
	}
	if len(r.progress.Done) > 0 {
		r.in.Note("continuing an interrupted fleet reboot, which has already rebooted %s", strings.Join(r.progress.Done, ", "))
	}
	current := r.progress.Current
	if current == nil {
		return nil
	}
	if boot, err := r.in.Machines.Boot(ctx, current.Host); err == nil && boot.ID == current.Boot && !boot.Stopping {
		r.progress.Current = nil // The earlier command was interrupted before this machine began to reboot.
		return nil
	}
	r.in.Note("%s: still waiting for the machine to reboot", current.Host)
	return r.finish(ctx)
}

// prepare returns the reboots that remain to be done, in order. It also returns the outages that the operator has accepted for each machine.
func (r *rebooter) prepare(ctx context.Context) (reboots []plan.Reboot, accepted map[string][]plan.Outage, err error) {
	facts, err := observer{r.in}.facts(ctx, r.progress.Machines)
	if err != nil {
		return nil, nil, err
	}
	facts = r.in.withoutAbsent(ctx, facts, nil, "forgeyard fleet reboot")
	facts.Machines = slices.DeleteFunc(facts.Machines, func(m plan.Machine) bool { return slices.Contains(r.progress.Done, m.Host) })
	if err := plan.CheckReboots(facts.Machines); err != nil {
		return nil, nil, err
	}
	r.in.reportLeftOut(facts.LeftOut)
	accepted = map[string][]plan.Outage{}
	for _, m := range facts.Machines {
		boot, err := r.in.Machines.Boot(ctx, m.Host)
		if err != nil {
			return nil, nil, errors.Join(ctx.Err(), errHost.Because("%s: %v", m.Host, err))
		}
		next := plan.Reboot{Machine: m, Local: boot.Local}
		err = poll(ctx, spareWithin, func() (_ bool, err error) {
			if next.Forecast, err = r.forecast(ctx, m.Host); err == nil {
				accepted[m.Host], err = next.Outages()
			}
			return false, err
		})
		if err != nil {
			return nil, nil, r.refusal(ctx, m.Host, err)
		}
		reboots = append(reboots, next)
	}
	plan.SortReboots(reboots)
	var hosts, lines []string
	for _, next := range reboots {
		hosts = append(hosts, next.Host)
		for _, o := range accepted[next.Host] {
			lines = append(lines, fmt.Sprintf("the reboot of %s stops %s (%s)", next.Host, o.Name, o.Reason))
		}
	}
	if lines != nil {
		err = r.Confirm(strings.Join(append(lines, r.in.Describe(ctx, hosts)...), "\n"))
	}
	return reboots, accepted, err
}

func (r *rebooter) refusal(ctx context.Context, host string, cause error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return plan.ErrBlocked.Because("%s cannot be rebooted now: %v", host, cause)
}

// reboot reboots one machine and waits for it to come back. It does not wait if that is the machine on which this command runs.
func (r *rebooter) reboot(ctx context.Context, next plan.Reboot, accepted []plan.Outage) error {
	before, stoppedAgents, err := r.release(ctx, next, accepted)
	if err == nil {
		err = r.trigger(ctx, next, before)
	}
	if err != nil {
		for _, unit := range stoppedAgents {
			if _, failed := r.in.change(context.WithoutCancel(ctx), next.Host, machine.Restart, nil, string(unit)); failed != nil {
				r.in.Note("%s: %s may still be stopped; to start it: forgeyard fleet apply %[1]s", next.Host, unit)
			}
		}
		return err
	}
	if next.Local {
		r.progress.Done = append(r.progress.Done, next.Host)
		return nil
	}
	return r.finish(ctx)
}

// release prepares a machine for a reboot. It drains the machine's agents, waits until the fleet can spare the machine, and stops
// the agents. It cancels the drain before it returns, because this command and the daemons might not be running after the reboot.
func (r *rebooter) release(ctx context.Context, next plan.Reboot, accepted []plan.Outage) (before setup.Rebooting, stopped []setup.Unit, err error) {
	agents := slices.DeleteFunc(slices.Clone(next.Roles), func(role setup.Role) bool { return !role.IsAgent() })
	for _, role := range agents {
		_, undrain, failed := units{r.in}.spareAgent(ctx, next.Host, role)
		defer func() { err = errors.Join(err, undrain()) }()
		if failed != nil {
			return before, nil, failed
		}
	}
	// Check that the fleet can do without the machine. This comes after the wait for its jobs, which can
	// take an hour and would make an earlier result stale.
	err = r.await(ctx, next.Host, r.Wait, func() (err error) {
		before, err = r.checkSpare(ctx, &next, accepted)
		return err
	})
	if err != nil {
		return before, nil, r.refusal(ctx, next.Host, err)
	}
	for _, role := range agents {
		stopped = append(stopped, role.MainUnit())
		if _, err := r.in.change(ctx, next.Host, machine.Stop, nil, string(role.MainUnit())); err != nil {
			return before, stopped, err
		}
	}
	return before, stopped, nil
}

// trigger records the machine's state, and tells it to reboot.
func (r *rebooter) trigger(ctx context.Context, next plan.Reboot, before setup.Rebooting) error {
	r.progress.Current = &before
	if err := r.save(); err != nil {
		return err
	}
	if next.Local {
		_, err := r.in.change(ctx, next.Host, machine.Reboot, nil, "later")
		return err
	}
	if next.LosesPrimary() {
		r.in.Note("%s: this machine runs PostgreSQL's primary; requests that need the database will fail until the primary or a standby serves again",
			next.Host)
	}
	r.in.Note("%s: rebooting", next.Host)
	_, err := r.in.change(ctx, next.Host, machine.Reboot, nil)
	if err == nil || ctx.Err() != nil {
		return err
	}
	// The error may only mean that the reboot closed the connection before the script exited. Ignore it if
	// the machine is unreachable, shutting down or already rebooted.
	if boot, unreachable := r.in.Machines.Boot(ctx, next.Host); unreachable != nil || boot.Stopping || boot.ID != before.Boot {
		return nil
	}
	return err
}

// finish waits until the current machine is back in service, and records it as done.
func (r *rebooter) finish(ctx context.Context) error {
	before, began := *r.progress.Current, time.Now()
	limit := r.Wait
	if r.in.Folder.Has(before.Host, setup.DeployHost) {
		limit += r.in.Folder.BalancerWait
	}
	err := r.await(ctx, before.Host, limit, func() error { return r.checkRebooted(ctx, before) })
	if err == nil {
		r.in.Note("%s: the machine has booted", before.Host)
		err = r.awaitService(ctx, before, limit-time.Since(began))
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		return errHost.Because("%s is not back in service after %s: %v", before.Host, limit, err).
			Hinted("no further machine was rebooted. Check this machine, if necessary on your provider's console, and repeat the command to continue. "+
				"If it is lost: forgeyard fleet remove %s --lost", before.Host)
	}
	r.in.Note("%s: back in service after %s", before.Host, time.Since(began).Round(time.Second))
	r.progress.Done, r.progress.Current = append(r.progress.Done, before.Host), nil
	if err := r.save(); err != nil {
		return err
	}
	return r.relock(ctx, before.Host)
}

// relock acquires the fleet's locks again, because rebooting a daemon's machine releases the lock on that machine.
func (r *rebooter) relock(ctx context.Context, host string) error {
	if !r.in.Folder.Has(host, setup.Daemon) {
		return nil
	}
	r.unlock()
	unlock, err := r.in.lock(ctx)
	if r.unlock = unlock; err != nil {
		r.unlock = func() {}
	}
	return err
}

func (r *rebooter) save() error {
	r.progress.Updated = time.Now()
	return r.in.Folder.SaveRebootProgress(r.progress)
}
