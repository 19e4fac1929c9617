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

// catchUpLimit is the timeout for a host's first attempt to switch to a newer live revision. When it expires, the host reports a
// problem. If the host has just booted, it also starts its previous revision. The value equals the timeout of a rollout's stage phase.
const catchUpLimit = 15 * time.Minute

// decision tracks which instance the coordinator has made live. It determines the host's current live
// instance (Base), and which newer one should replace it. It does not start or stop processes itself.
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

// convergence tracks the host's switch to a newer live instance: staging its files and starting it. It finishes at once if that instance already runs as a
// healthy candidate.
type convergence struct {
	decision wire.Decision
	finalize bool      // true if this host took part in the instance's rollout, so the watch period applies
	overdue  time.Time // the time after which the first attempt counts as overdue
	job      *job
	staged   bool
	trial    *trial
	failures int
	retryAt  time.Time
	problem  string
	blocked  bool // true if the instance's public port was found to be in use
	once     bool // this attempt has to stop the working instance, so it is not retried
}

// watch is the period after a rollout has gone live, during which the host itself monitors the newly live instance for failures.
type watch struct {
	prior *wire.Instance // the instance to switch back to; if nil, a failure is only reported
	trial *trial         // detects failures of the live instance; nil until that instance is running
	until time.Time
}

// outdates reports whether the host runs a rollout that was lost in a database restore. The argument is the rollout that the database considers live.
func (a adopted) outdates(live wire.Decision) bool {
	return live.Number < a.Number || live.Number == a.Number && live.ID != a.Decision
}

// reset forgets the host's live instance and its watch period, so that nothing runs.
func (d *decision) reset() { d.adopted, d.watch = adopted{}, nil }

// resume restores the state after a keeper start. An unfinished watch period starts again, but can no longer roll back.
// The host may have been off for days, and a service that fails once during boot must not roll back the whole environment.
func (d *decision) resume(stored adopted) {
	d.adopted = stored
	if d.Watch.Length > 0 && d.Base != nil {
		d.watch = &watch{until: time.Now().Add(awaitOrdersAtBoot + d.Watch.Length)}
	}
}

func (d *decision) endWatch() { d.watch, d.Watch = nil, watchPolicy{} }

// follow starts or cancels the switch to the live instance when a new order arrives from the coordinator.
// The parameter finalize is true if the host has already committed to that instance during its rollout.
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

// leaveWatch stops the live instance's watch period, because the coordinator has excluded this host from the watch. It returns
// true if the host has already rolled back to the prior instance. The host must then switch to the live instance again.
func (d *decision) leaveWatch(live wire.Decision) (switchedBack bool) {
	d.endWatch()
	d.WatchFailure = ""
	if d.Rejected == "" || live.Instance == nil {
		return false
	}
	// The revision works on the other hosts, so a failed start here should be retried. Remove it from
	// d.Recent, because triesOnce may forbid retries for the revisions listed there.
	if id := live.Instance.Revision.ID; d.Base == nil || d.Base.Revision.ID != id {
		d.Recent = slices.DeleteFunc(d.Recent, func(recent string) bool { return recent == id })
	}
	return true
}

// followPlacement updates d.Base if the live instance's processes or the addresses of its dependencies have
// changed. The processes can change because the host's labels select them. It reports whether it updated d.Base.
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

// intend records which live instances the host should run: the one that it runs now, and any newer one that should replace it.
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

// wanted returns the newer live instance that the host has not switched to yet, or nil.
func (d *decision) wanted() *wire.Instance {
	if d.convergence == nil {
		return nil
	}
	return d.convergence.decision.Instance
}

// converging reports whether the host is making its first attempt to switch to a newer live instance, and that attempt is not overdue.
func (d *decision) converging() bool {
	return d.convergence != nil && d.convergence.failures == 0 && !d.loop.Due(d.convergence.overdue)
}

// idle reports whether a new keeper binary could take over now, using only the stored state. This is also
// true while a failed switch of instances waits for a retry, because the new binary may fix the failure.
func (d *decision) idle() bool {
	c := d.convergence
	return (d.watch == nil || d.watch.prior == nil) && (c == nil || c.failures > 0 && !c.staged)
}

// converge switches the host to a newer live instance once that instance is steadily healthy.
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
		steady := u.Status().Steady || p.serving == &u.Instance && u.Status().WasSteady
		// Workers are switched after the web process has been adopted, so that draining them never delays the switch of the traffic.
		if steady && (p.overlaps(want) || d.processes.WorkersAre(want, process.WasSteady)) {
			// Check again that the port is free. During a boot the keeper has not opened it yet, so another
			// program may have taken it since the attempt began.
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
			// If the old instance is down, a failed probe fails the candidate, as an exit does. Otherwise a
			// hanging candidate would keep the old instance down.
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

// adopt completes the host's switch to the newer live instance. If that instance replaces another, u is its process.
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

// followMaintenance restarts the watch period when maintenance ends, because the new instance got no
// traffic behind the maintenance page. If the original watch period has already expired, a failure is only
// reported. It causes no rollback, because the previous instance may no longer be compatible with the data.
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
	if u == nil { // The candidate of a later rollout has replaced the watched instance, but that rollout may still be reverted.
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
	// Also catch an instance that died just before the watch period, after this host committed to it and
	// before the rollout went live. It was already serving traffic then.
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
	// Keep waiting until the watch period is over and the process responds, because only time can tell a busy process from a hung one.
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
