// This file switches the host to the instance that the coordinator has made live, and monitors that instance during the watch period.

package keeper

import (
	"cmp"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/ports"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// keepRevisions is how many revisions that have been live stay on disk.
const keepRevisions = 3

// catchUpLimit is how long a host's first attempt to switch to a newer live revision may take. After that the host reports a
// problem, and a host that has just booted starts its previous revision. The value equals the timeout of the rollout phase "stage".
const catchUpLimit = 15 * time.Minute

// decision tracks the coordinator's choice of the live instance. It records the instance that this host treats as
// live (the field Base), and any newer one that should replace it. It does not start or stop processes itself.
type decision struct {
	loop      *eventloop.Loop
	log       *slog.Logger
	processes *process.Set
	ports     *ports.Set
	steps     *steps

	environment string

	adopted
	convergence *convergence // tracks the host's switch to a newer live instance, until the switch is complete
	watch       *watch
}

// convergence tracks the host's switch to a newer live instance, which involves downloading its files
// and starting it. The switch is immediate if the instance is already running as a healthy candidate.
type convergence struct {
	decision wire.Decision
	finalize bool      // true if this host took part in the instance's rollout, so the watch period applies
	overdue  time.Time // when the first attempt to apply the decision becomes overdue
	job      *job
	staged   bool
	trial    *trial
	failures int
	retryAt  time.Time
	problem  string
	blocked  bool // true if the instance's public port was found to be in use
	once     bool // once is true if switching to the live instance requires stopping a working one first. Such a switch is tried only once.
}

// watch holds the state of a watch period, in which the host monitors a newly live instance for failures.
type watch struct {
	prior *wire.Instance // the instance to switch back to; if nil, a failure is only reported
	trial *trial         // detects failures of the live instance; nil until that instance is running
	until time.Time
}

// outdates reports whether the host's rollout is newer than, or conflicts with, the one that the
// database lists as live. That happens after the database is restored from a backup.
func (a adopted) outdates(live wire.Decision) bool {
	return live.Number < a.Number || live.Number == a.Number && live.ID != a.Decision
}

// reset forgets the host's live instance and its watch period, so that nothing runs.
func (d *decision) reset() { d.adopted, d.watch = adopted{}, nil }

// resume restores the saved live rollout when the keeper starts. If the rollout's watch period was interrupted, it starts over, but
// without automatic rollback. The host may have been off for days, and one failure during its boot should not roll back every other host.
func (d *decision) resume(stored adopted) {
	d.adopted = stored
	if d.Watch.Length > 0 && d.Base != nil {
		d.watch = &watch{until: time.Now().Add(awaitOrdersAtBoot + d.Watch.Length)}
	}
}

func (d *decision) endWatch() { d.watch, d.Watch = nil, watchPolicy{} }

// follow handles a new order from the coordinator. It starts switching this host to the instance that the order declares live, and
// cancels an outdated switch. The argument finalize is true if the host already committed to that instance during the rollout.
func (d *decision) follow(live wire.Decision, finalize bool) {
	c := d.convergence
	rejoins := live.LeftOut && live.ID == d.Decision && d.leaveWatch(live)
	if c != nil && c.decision.ID == live.ID && c.decision.Number == live.Number {
		c.decision.Watch = live.Watch
		return
	}
	if c != nil {
		c.job.Cancel()
	}
	d.convergence = nil
	if live.Number > d.Number || rejoins {
		d.convergence = &convergence{decision: live, finalize: finalize && !rejoins, overdue: time.Now().Add(catchUpLimit)}
		d.endWatch()
		if d.Abandoned.is(live) {
			d.convergence.failures, d.convergence.problem = 1, d.Abandoned.Problem
		}
	}
}

// leaveWatch stops the watch period on this host. It is called when the coordinator excludes the host from the watch. It
// returns true if the host has already rolled back to the previous instance, and so must switch to the live instance again.
func (d *decision) leaveWatch(live wire.Decision) (switchedBack bool) {
	d.endWatch()
	d.WatchFailure = ""
	if d.Rejected == "" || live.Instance == nil {
		return false
	}
	// Remove the revision from d.Recent, because recent revisions may get only one start attempt (see
	// triesOnce). This one works on the other hosts, so a failed start should be retried.
	if id := live.Instance.Revision.ID; d.Base == nil || d.Base.Revision.ID != id {
		d.Recent = slices.DeleteFunc(d.Recent, func(recent string) bool { return recent == id })
	}
	return true
}

// followPlacement replaces d.Base with live if both are the same instance, but its processes or the addresses of its
// dependencies have changed. The processes can change when the host's labels do. It reports whether it replaced d.Base.
func (d *decision) followPlacement(live *wire.Instance) bool {
	if live == nil || d.Base == nil || live.ID != d.Base.ID {
		return false
	}
	if reflect.DeepEqual(live.Revision.Service.Processes, d.Base.Revision.Service.Processes) && maps.Equal(live.Revision.Addresses, d.Base.Revision.Addresses) {
		return false
	}
	d.Base = live
	return true
}

// intend adds the host's current live instance to the intent. If a newer live instance should replace it, intend adds that one too.
func (d *decision) intend(in *intent) {
	in.base, in.recent = d.Base, d.Recent
	if d.watch != nil {
		in.prior = d.watch.prior
	}
	c := d.convergence
	if c == nil || c.decision.Instance == nil || d.Abandoned.is(c.decision) {
		return
	}
	in.move = &ports.Move{To: c.decision.Instance.Revision.Listen, Blocked: c.blocked}
	if c.staged {
		in.converging = c.decision.Instance
	}
	if c.finalize {
		in.finalizing = c.decision.Instance
	}
}

// wanted returns the live instance that this host still has to switch to, or nil if no switch is pending.
func (d *decision) wanted() *wire.Instance {
	if d.convergence == nil {
		return nil
	}
	return d.convergence.decision.Instance
}

// converging reports whether the host is switching to a newer live instance. It returns false once an attempt has failed or is overdue.
func (d *decision) converging() bool {
	return d.convergence != nil && d.convergence.failures == 0 && !d.loop.Due(d.convergence.overdue)
}

// idle reports whether the keeper could be upgraded now without losing any of this component's in-memory state. A failed
// switch to the live instance that is waiting for a retry counts as idle, because the upgrade may fix the failure.
func (d *decision) idle() bool {
	c := d.convergence
	return (d.watch == nil || d.watch.prior == nil) && (c == nil || c.failures > 0 && !c.staged)
}

// converge brings this host up to date when a newer instance is live in the environment. It switches
// to that instance once the instance has stayed healthy on this host.
func (d *decision) converge(p plan) {
	c := d.convergence
	if c == nil {
		return
	}
	want := c.decision.Instance
	if want == nil || d.Base != nil && d.Base.ID == want.ID {
		d.adopt(nil)
		return
	}
	u := d.processes.Unit(want.ID)
	if u != nil {
		if c.decision.Proven && isHTTP(want) {
			u.SkipSteady()
		}
		steady := u.Status().Steady || p.serving == &u.Instance && u.Status().WasSteady
		// Switch the traffic to the new web process first, and replace the workers afterwards, so that
		// draining the old workers never delays the traffic.
		if steady && (p.overlaps(want) || d.processes.WorkersAre(want, process.WasSteady)) {
			// While the host is booting, check again that the service's port is free. The keeper has not opened
			// the port yet, so another program may have taken it while the service was starting.
			if !p.booting || d.portIsFree() {
				d.adopt(u)
			}
			return
		}
	}
	switch {
	case d.Abandoned.is(c.decision), !d.loop.Due(c.retryAt):
	case u != nil:
		if c.trial == nil || c.trial.unit != u {
			c.trial, c.staged = newTrial(u), true
			baseIsDown := c.once || p.booting && d.Base != nil
			// While the old instance is down, fail the candidate on a failed probe, and not only when it exits.
			// Otherwise a hung candidate would prevent the old instance from starting again.
			c.trial.exitsOnly = c.trial.exitsOnly && !baseIsDown
		}
		if why := c.trial.failure(); why != "" && c.once {
			d.abandon(why)
		} else if why != "" {
			c.blocked = u.Status().PortError != ""
			d.retryLater(why)
		}
	case c.staged: // The instance is not running yet, but serving.arrange is about to start it.
	case c.job == nil:
		c.job = eventloop.Start(d.loop, d.steps.stage(want.Revision, d.Base, true))
	case c.job.Done && c.job.Result.err != nil:
		d.retryLater(c.job.Result.err.Error())
	case c.job.Done:
		d.beginAttempt(p)
	}
}

func (d *decision) retryLater(why string) {
	c := d.convergence
	c.problem = fmt.Sprintf("cannot switch to %s: %s", c.decision.Instance.Revision.Version, why)
	d.log.Warn("convergence failed", "why", c.problem)
	c.retryAt = time.Now().Add(backoff.Delay(c.failures, time.Second, 5*time.Minute))
	c.job.Cancel()
	c.job, c.trial, c.staged = nil, nil, false
	c.failures++
	d.loop.Again()
}

// adopt completes the host's switch to the instance that the coordinator has declared live. If an
// older instance is being replaced, u is the new instance's process.
func (d *decision) adopt(u *process.Unit) {
	c := d.convergence
	live := c.decision
	c.job.Cancel()
	if c.finalize && live.Instance != nil && live.Watch > 0 {
		d.watch, d.Watch = &watch{until: time.Now().Add(live.Watch)}, watchPolicy{Length: live.Watch, MaxErrors: live.MaxErrors}
		if u != nil {
			d.watch.prior, d.watch.trial = d.Base, newTrial(u)
		}
	}
	d.convergence, d.Decision, d.Number, d.Rejected, d.RejectedLog, d.WatchFailure = nil, live.ID, live.Number, "", nil, ""
	d.Abandoned = abandoned{}
	d.setBase(live.Instance)
	d.log.Info("adopted the coordinator's choice of the live revision", "decision", live.ID, "number", live.Number)
}

func (d *decision) setBase(i *wire.Instance) {
	d.Base = i
	d.loop.Again()
	if i != nil {
		d.Recent = append(slices.DeleteFunc(d.Recent, func(id string) bool { return id == i.Revision.ID }), i.Revision.ID)
		d.Recent = d.Recent[max(0, len(d.Recent)-keepRevisions):]
	}
}

// followMaintenance restarts a new instance's watch period when the environment leaves maintenance, because the
// instance got no traffic during maintenance. If the original watch period is already over, a failure in the
// new one is reported but not rolled back. By then the previous instance may be incompatible with the data.
func (d *decision) followMaintenance(inMaintenance bool) {
	switch {
	case d.Base == nil, d.convergence != nil, d.Rejected != "", d.WatchFailure != "":
		d.Rewatch = watchPolicy{}
	case inMaintenance && d.watch != nil:
		d.Rewatch = d.Watch
	case !inMaintenance && d.Rewatch.Length > 0:
		d.watch = cmp.Or(d.watch, &watch{})
		d.watch.until = time.Now().Add(d.Rewatch.Length)
		d.Watch, d.Rewatch = d.Rewatch, watchPolicy{}
	}
}

// judgeWatch checks the live instance during its watch period. If the instance fails, the host
// switches back to the prior one, if possible. When the period is over, judgeWatch finishes the watch.
func (d *decision) judgeWatch() {
	w := d.watch
	if w == nil {
		return
	}
	u := d.processes.Unit(d.Base.ID)
	// The watched instance is not running, because a later rollout's candidate has replaced it. Keep the
	// watch until it expires, because that rollout may be reverted.
	if u == nil {
		if d.loop.Due(w.until) {
			d.endWatch()
		}
		return
	}
	if w.trial == nil || u != w.trial.unit {
		w.trial = newTrial(u)
	}
	w.trial.countErrors(d.Watch.MaxErrors, d.loop.Wake)
	why, status := w.trial.failure(), u.Status()
	lostHealth := status.WasSteady && !status.Healthy && status.Unresponsive == ""
	// Also fail the watch if the instance died just before the watch began. Between this host's commit and
	// the rollout going live, the instance was already serving traffic.
	if lostHealth && (!w.trial.exitsOnly || status.Backend == nil) {
		why = cmp.Or(why, status.Problem, "it is not healthy")
	}
	switch {
	case why != "" && w.prior == nil:
		d.log.Warn("the new revision failed during the watch period after its rollout, and there is no earlier revision to switch back to",
			"version", u.Revision.Version, "why", why)
		d.WatchFailure = why
		d.endWatch()
	case why != "":
		d.log.Warn("switching back", "version", u.Revision.Version, "why", why)
		d.Rejected = why
		d.endWatch()
		d.RejectedLog, _ = u.LastLines()
		d.setBase(w.prior)
	// Keep watching until the watch period is over. Go beyond it if the process is not responding, because
	// it is not yet clear whether it is busy or hung.
	case !d.loop.Due(w.until), status.Silent, status.Unresponsive != "":
	case w.trial.awaitsRequests() && time.Since(w.until) < routes.LongestPoll:
		d.loop.WakeAt(time.Now().Add(time.Second))
	default:
		d.endWatch()
	}
}

// report fills r with the state of the live rollout on this host. It keeps r.Problem if that is already set.
func (d *decision) report(r *wire.Report) {
	r.Decision, r.Number, r.Watching, r.Rejected, r.Log = d.Decision, d.Number, d.watch != nil, d.Rejected, d.RejectedLog
	r.WatchFailure = d.WatchFailure
	c := d.convergence
	if c == nil {
		return
	}
	r.Problem, r.GaveUp, r.CatchingUp = cmp.Or(r.Problem, c.problem), d.Abandoned.is(c.decision), d.converging()
	if want := c.decision.Instance; want != nil && !r.CatchingUp {
		r.Problem = cmp.Or(r.Problem, fmt.Sprintf("%s is not downloaded and started after %s", want.Revision.Version, catchUpLimit))
	}
}
