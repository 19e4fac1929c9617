// Package reboot implements forgeyard fleet reboot, which reboots one machine at a time.
package reboot

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/units"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// continueWithin is how long an interrupted `fleet reboot` can be resumed. After that the command starts over, because the machines have probably received
// newer updates.
const continueWithin = 24 * time.Hour

// Options configures Run.
type Options struct {
	// Wait limits how long to wait until a machine is safe to reboot and, separately, how long to wait for
	// it to come back. For a host that runs services, the balancer_wait setting is added.
	Wait time.Duration
	// Settle is how long a machine must stay in service after its reboot, so that a load balancer starts using it again.
	Settle time.Duration
	// JobWait is how long an agent's jobs may run before its machine is rebooted.
	JobWait time.Duration
	// Confirm is called once, before the first reboot, if the reboots would cause an outage. An error cancels all reboots.
	Confirm func(outages string) error
}

// Result is the result of Run.
type Result struct {
	Hosts []string // Hosts lists the machines that have been rebooted, including Local.
	Local string   // Local names the machine on which the CLI is running, if that is about to reboot. Otherwise it is empty.
}

// rebooter holds the state of one `fleet reboot` command.
type rebooter struct {
	fleet installer.Fleet
	Options
	progress setup.RebootProgress
	unlock   func()
	local    string // local names this machine once it has been told to reboot.
}

// Run reboots the machines one at a time. It stops if the fleet cannot tolerate losing the next machine, or if a
// machine does not come back. If an earlier call for the same machines was interrupted, it resumes from that point.
func Run(ctx context.Context, fleet installer.Fleet, hosts []string, options Options) (Result, error) {
	r := &rebooter{fleet: fleet, Options: options}
	err := operation.Operation[[]target, []target]{
		Lock: func(ctx context.Context) (_ func(), err error) {
			r.unlock, err = fleet.Lock(ctx)
			return func() { r.unlock() }, err
		},
		Observe: func(ctx context.Context) ([]target, error) { return r.observe(ctx, hosts) },
		Plan:    schedule, Confirm: r.confirm, Steps: r.steps,
	}.Run(ctx)
	if err != nil {
		return Result{}, err
	}
	return Result{Hosts: r.progress.Done, Local: r.local}, fleet.Folder.EndReboots()
}

func (r *rebooter) steps(targets []target) (steps []operation.Step) {
	for _, next := range targets {
		steps = append(steps, operation.Step{Name: "reboot", Target: next.Host, Do: func(ctx context.Context) error { return r.reboot(ctx, next) }})
		if next.Local { // The reboot of this machine kills the command, so nothing can follow it.
			break
		}
		steps = append(steps, operation.Step{Name: "await-return", Target: next.Host, Do: r.finish})
	}
	return steps
}

func (r *rebooter) confirm(ctx context.Context, targets []target) error {
	var hosts, lines []string
	for _, next := range targets {
		hosts = append(hosts, next.Host)
		for _, o := range next.Accepted {
			lines = append(lines, fmt.Sprintf("the reboot of %s stops %s (%s)", next.Host, o.Name, o.Reason))
		}
	}
	if lines == nil {
		return nil
	}
	return r.Confirm(strings.Join(append(lines, r.fleet.Describe(ctx, hosts)...), "\n"))
}

// resume loads the progress of an interrupted `fleet reboot`, and waits for the machine that was rebooting.
func (r *rebooter) resume(ctx context.Context, hosts []string) (err error) {
	if r.progress, err = r.fleet.Folder.RebootProgress(); err != nil {
		return err
	}
	if !slices.Equal(r.progress.Machines, hosts) || time.Since(r.progress.Updated) > continueWithin {
		r.progress = setup.RebootProgress{Machines: hosts}
		return nil
	}
	if len(r.progress.Done) > 0 {
		r.fleet.Note("continuing an interrupted fleet reboot, which has already rebooted %s", strings.Join(r.progress.Done, ", "))
	}
	current := r.progress.Current
	if current == nil {
		return nil
	}
	if boot, err := r.fleet.Machines.Boot(ctx, current.Host); err == nil && boot.ID == current.Boot && !boot.Stopping {
		r.progress.Current = nil // The earlier command was interrupted before this machine began to reboot.
		return nil
	}
	r.fleet.Note("%s: still waiting for the machine to reboot", current.Host)
	return r.finish(ctx)
}

// observe returns the machines that remain to be rebooted. It first waits for one that is still rebooting, whose absence would distort the forecasts.
func (r *rebooter) observe(ctx context.Context, hosts []string) (reboots []target, _ error) {
	if err := r.resume(ctx, hosts); err != nil {
		return nil, err
	}
	facts, err := r.fleet.Observe(ctx, r.progress.Machines)
	if err != nil {
		return nil, err
	}
	facts = r.fleet.WithoutAbsent(ctx, facts, nil, "forgeyard fleet reboot")
	facts.Machines = slices.DeleteFunc(facts.Machines, func(m plan.Machine) bool { return slices.Contains(r.progress.Done, m.Host) })
	if err := checkMachines(facts.Machines); err != nil {
		return nil, err
	}
	r.fleet.ReportLeftOut(facts.LeftOut)
	for _, m := range facts.Machines {
		boot, err := r.fleet.Machines.Boot(ctx, m.Host)
		if err != nil {
			return nil, errors.Join(ctx.Err(), installer.ErrHost.Because("%s: %v", m.Host, err))
		}
		next := target{Machine: m, Local: boot.Local}
		err = envops.Until(ctx, installer.SpareWithin, installer.PollEvery, func() (_ bool, err error) {
			if err = r.forecast(ctx, &next); err == nil {
				_, err = next.Outages()
			}
			return false, err
		})
		if err != nil {
			return nil, r.refusal(ctx, m.Host, err)
		}
		reboots = append(reboots, next)
	}
	return reboots, nil
}

func (r *rebooter) refusal(ctx context.Context, host string, cause error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return plan.ErrBlocked.Because("%s cannot be rebooted now: %v", host, cause)
}

// reboot takes one machine out of service, and tells it to reboot.
func (r *rebooter) reboot(ctx context.Context, next target) error {
	before, stoppedAgents, err := r.release(ctx, next)
	if err == nil {
		err = r.trigger(ctx, next, before)
	}
	if err != nil {
		for _, unit := range stoppedAgents {
			if _, failed := r.fleet.Change(context.WithoutCancel(ctx), next.Host, machine.Restart, nil, string(unit)); failed != nil {
				r.fleet.Note("%s: %s may still be stopped; to start it: forgeyard fleet apply %[1]s", next.Host, unit)
			}
		}
		return err
	}
	if next.Local {
		r.progress.Done, r.local = append(r.progress.Done, next.Host), next.Host
	}
	return nil
}

// release prepares a machine for a reboot. It drains the machine's agents, waits until the fleet can spare the machine, and stops
// the agents. It cancels the drain before it returns, because this command and the daemons might not be running after the reboot.
func (r *rebooter) release(ctx context.Context, next target) (before setup.Rebooting, stopped []setup.Unit, err error) {
	agents := slices.DeleteFunc(slices.Clone(next.Roles), func(role setup.Role) bool { return !role.IsAgent() })
	for _, role := range agents {
		_, undrain, failed := units.Control{Fleet: r.fleet, JobWait: r.JobWait}.SpareAgent(ctx, next.Host, role)
		defer func() { err = errors.Join(err, undrain()) }()
		if failed != nil {
			return before, nil, failed
		}
	}
	// Check that the fleet can do without the machine. This comes after the wait for its jobs, which can
	// take an hour and would make an earlier result stale.
	err = r.await(ctx, next.Host, r.Wait, func() (err error) {
		before, err = r.checkSpare(ctx, &next)
		return err
	})
	if err != nil {
		return before, nil, r.refusal(ctx, next.Host, err)
	}
	for _, role := range agents {
		stopped = append(stopped, role.MainUnit())
		if _, err := r.fleet.Change(ctx, next.Host, machine.Stop, nil, string(role.MainUnit())); err != nil {
			return before, stopped, err
		}
	}
	return before, stopped, nil
}

// trigger records the machine's state, and tells it to reboot.
func (r *rebooter) trigger(ctx context.Context, next target, before setup.Rebooting) error {
	r.progress.Current = &before
	if err := r.save(); err != nil {
		return err
	}
	if next.Local {
		_, err := r.fleet.Change(ctx, next.Host, machine.Reboot, nil, "later")
		return err
	}
	if next.LosesPrimary() {
		r.fleet.Note("%s: this machine runs PostgreSQL's primary; requests that need the database will fail until the primary or a standby serves again",
			next.Host)
	}
	r.fleet.Note("%s: rebooting", next.Host)
	_, err := r.fleet.Change(ctx, next.Host, machine.Reboot, nil)
	if err == nil || ctx.Err() != nil {
		return err
	}
	// The error may only mean that the reboot closed the connection before the script exited. Ignore it if
	// the machine is unreachable, shutting down or already rebooted.
	if boot, unreachable := r.fleet.Machines.Boot(ctx, next.Host); unreachable != nil || boot.Stopping || boot.ID != before.Boot {
		return nil
	}
	return err
}

// finish waits until the current machine is back in service, and records it as done.
func (r *rebooter) finish(ctx context.Context) error {
	before, began := *r.progress.Current, time.Now()
	limit := r.Wait
	if r.fleet.Folder.Has(before.Host, setup.DeployHost) {
		limit += r.fleet.Folder.BalancerWait
	}
	err := r.await(ctx, before.Host, limit, func() error { return r.checkRebooted(ctx, before) })
	if err == nil {
		r.fleet.Note("%s: the machine has booted", before.Host)
		err = r.awaitService(ctx, before, limit-time.Since(began))
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		return installer.ErrHost.Because("%s is not back in service after %s: %v", before.Host, limit, err).
			Hinted("no further machine was rebooted. Check this machine, if necessary on your provider's console, and repeat the command to continue. "+
				"If it is lost: forgeyard fleet remove %s --lost", before.Host)
	}
	r.fleet.Note("%s: back in service after %s", before.Host, time.Since(began).Round(time.Second))
	r.progress.Done, r.progress.Current = append(r.progress.Done, before.Host), nil
	if err := r.save(); err != nil {
		return err
	}
	return r.relock(ctx, before.Host)
}

// relock acquires the fleet's locks again, because rebooting a daemon's machine releases the lock on that machine.
func (r *rebooter) relock(ctx context.Context, host string) error {
	if !r.fleet.Folder.Has(host, setup.Daemon) {
		return nil
	}
	r.unlock()
	unlock, err := r.fleet.Lock(ctx)
	if r.unlock = unlock; err != nil {
		r.unlock = func() {}
	}
	return err
}

func (r *rebooter) save() error {
	r.progress.Updated = time.Now()
	return r.fleet.Folder.SaveRebootProgress(r.progress)
}
