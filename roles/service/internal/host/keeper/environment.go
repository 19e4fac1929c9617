// This file implements the keeper's event loop for one environment. The loop passes each order (the coordinator's desired
// state) to the components that manage the environment. After every event, it calls those components in a fixed sequence.

package keeper

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/home"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/guard"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/domains"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/readiness"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/revisions"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/rules"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/secrets"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/uplink"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// environment is the state of one environment on this host. Its event loop owns the fields. Other
// goroutines may use only e.loop, e.released, e.output, e.requests and e.tasks.Answer.
type environment struct {
	name             string
	folder           folder.Folder
	log              *slog.Logger
	link             *uplink.Link
	loop             *eventloop.Loop
	output, requests *output.Log
	file             stateFile
	released         chan struct{} // closed once the environment has stopped needing the host's other services
	stopped          chan struct{} // closed once the environment's processes have exited
	dependencies     *dependencies
	readiness        *readiness.Monitor

	processes *process.Set
	revisions *revisions.Store
	secrets   *secrets.Store
	domains   *domains.Set
	rules     *rules.Set
	tasks     *tasks.Set
	queries   *queryLog
	presence  *data.Presence
	rollout   *rollout
	decision  *decision
	serving   *serving
	recorder  recorder
	data      *data.Data

	authority
	order  *wire.Order // nil until this keeper has received its first order
	boot   boot
	health healthHistory
	closed routes.Closed // what the proxy refuses because of the closure
	resend bool          // true if the keeper has refused a wire.Order, and must therefore send its report again
}

func newEnvironment(ctx context.Context, h *host, name string, dir folder.Folder) *environment {
	loop, log := eventloop.New(ctx), h.Logger.With("environment", name)
	limits := output.Limits{Keep: h.LogSize, DiskFree: h.Machine.DiskFree}
	out, requests := output.NewLog(dir.Output(), limits), output.NewLog(dir.Requests(), limits)
	e := &environment{name: name, folder: dir, log: log, link: h.link, loop: loop, output: out, requests: requests, file: stateFile{folder: dir}}
	e.released, e.stopped, e.dependencies, e.readiness = make(chan struct{}), make(chan struct{}), &h.dependencies, h.readiness
	e.boot.due = loop.Due
	// Report the environment as starting until its event loop has loaded the saved state.
	e.dependencies.publish(name, dependency{starting: true, wake: loop.Wake})
	e.secrets = &secrets.Store{Environment: name, Folder: dir, Files: secrets.Files(h.Secrets), Daemon: h.link, Logger: log}
	runner := &process.Runner{
		Host: h.Host, Environment: name, Folder: dir, Machine: h.Machine, Secrets: e.secrets, Output: out, Inherited: h.inherited,
		PrivateAddress: h.addresses.current,
	}
	e.processes = process.NewSet(process.Config{Loop: loop, Proxy: h.Proxy, Runner: runner, Inherited: h.inherited, Logger: log})
	e.revisions = &revisions.Store{
		Environment: name, Folder: dir, Loop: loop, Link: h.link, Images: &h.images, Secrets: e.secrets,
		Machine: h.Machine, Logger: log,
	}
	e.domains = &domains.Set{Environment: name, Folder: dir, Loop: loop, Daemon: h.link, Listeners: h.listeners, Logger: log}
	e.rules = &rules.Set{Environment: name, Folder: dir, Loop: loop, Daemon: h.link, Proxy: h.Proxy}
	e.data = data.New(workspace.Workspace{
		Folder: dir, Loop: loop, Machine: h.Machine, Daemon: h.link, Runner: runner, Files: secrets.Files(h.Secrets), Output: out, Logger: log, Save: e.save,
		Secrets: e.secrets,
	}, &h.drills)
	steps := &steps{revisions: e.revisions, runner: runner, restores: e.data.Restores}
	e.queries = &queryLog{runner: runner, watch: h.WatchQueries}
	e.presence = e.data.NewPresence()
	e.tasks = tasks.NewSet(tasks.Config{
		Environment: name, Loop: loop, Daemon: h.link, Runner: clientRunner{runner}, Backups: e.data,
		Logger: log,
		Stage:  func(ctx context.Context, rev model.Revision) error { return steps.stage(rev, nil, true)(ctx).err },
	})
	public := h.ports.NewSet(name, loop)
	e.rollout = &rollout{loop: loop, log: log, processes: e.processes, ports: public, steps: steps, save: e.save}
	e.decision = &decision{loop: loop, log: log, processes: e.processes, ports: public, steps: steps, environment: name}
	e.serving = &serving{
		environment: name, folder: dir, loop: loop, log: log, output: out, proxy: h.Proxy,
		processes: e.processes, ports: public,
	}
	e.recorder = recorder{environment: name, proxy: h.Proxy, recorded: h.Proxy.Recorded(name), output: out, requests: requests, masks: runner}
	return e
}

// run is the environment's event loop. The parameter inherited is true if the processes of the stored state are already running, as after a keeper upgrade.
func (e *environment) run(inherited bool, awaitClients func(*environment)) {
	s, found, err := e.file.load()
	e.data.Load(guard.Stored{Stop: s.StoppedFor, Generation: s.Stamp.Generation, Base: s.Base}, inherited)
	if err != nil {
		e.log.Error("the stored state cannot be read; waiting for the coordinator to send the desired state", "err", err)
	} else if found {
		if inherited {
			e.boot.afterHandOver(s.Base != nil)
		} else {
			e.boot.afterReboot()
		}
		e.authority, e.serving.activated = s.authority, s.Activated
		e.decision.resume(s.adopted)
		e.tasks.Restore(s.Ended)
		e.rollout.resume(s.Rollout)
		// Load the secret values now, so that they are masked in the request log. After a keeper upgrade, the
		// proxy logs requests even before the keeper has taken over any process.
		if s.Base != nil {
			e.recorder.masks.LearnSecrets(*s.Base)
		}
		e.reconcile()
	}
	// The environment has no saved state, so nothing will start. Remove it from the host's readiness, where host.expect registered it as starting.
	if !found {
		e.domains.Close()
		e.readiness.SetCopy(e.name, "")
	}
	e.publishDependencies()
	defer e.shutDown(awaitClients, e.recorder.start())
	defer e.queries.stop()
	defer e.presence.Stop()
	for e.loop.Next() {
		if e.order != nil || e.Stamp != (wire.Stamp{}) {
			e.reconcile()
			e.queries.follow(e.decision.Base)
			e.presence.Follow(e.decision.Base)
		}
	}
}

// shutDown stops the environment's processes without changing its saved state. To the next keeper, it looks as if the host had rebooted.
func (e *environment) shutDown(awaitClients func(*environment), stopRecorder func()) {
	if e.servesTCP() {
		close(e.released)
	} else {
		defer close(e.released)
	}
	awaitClients(e)
	e.serving.close()
	e.domains.Close()
	e.loop.Wait()
	close(e.stopped)
	e.data.Close(e.decision.Base)
	stopRecorder() // Stop the request logger last, so that it records the requests that finished during the shutdown.
	e.output.Close()
	e.requests.Close()
}

func (e *environment) save() error {
	return e.file.save(state{
		authority: e.authority, adopted: e.decision.adopted, Activated: e.serving.activated, Rollout: e.rollout.progress, Ended: e.tasks.Ended(),
		StoppedFor: e.data.Guard.Host().Stop,
	})
}

func (e *environment) accept(o wire.Order, cluster string) {
	age := o.Stamp.Compare(e.Stamp)
	if age < 0 {
		e.log.Warn("refused an outdated desired state from a coordinator", "stamp", o.Stamp, "highest", e.Stamp)
		e.resend = true
		return
	}
	o.Leave = o.Leaves()
	// Check whether the rollout has timed out before applying the new order. If the keeper's process was
	// paused, the order may arrive before the overdue timer fires.
	e.rollout.checkToken()
	if barred := e.data.Follow(&o, cmp.Or(cluster, e.Cluster)); barred {
		e.decision.reset()
	}
	holds := e.decision.outdates(o.Live) || e.decision.Number > 0 && e.data.Guard.Host().Record.Outdates(o.Home)
	e.acceptRules(o, holds)
	e.Stamp, e.Cluster, e.Holds, e.Leaving = o.Stamp, cmp.Or(cluster, e.Cluster), holds, o.Leave && !holds
	e.order, e.Closure = &o, o.Closure
	e.boot.ordersArrived()
	if e.Leaving {
		o.Live, o.Rollout = wire.Decision{}, nil
		e.data.Restores.Evict()
		e.decision.reset()
	}
	if age > 0 {
		e.revisions.Rescan()
	}
	if live := o.Live.Instance; live != nil {
		moved := e.decision.followPlacement(live)
		e.serving.stop(e.intent(), func(u *process.Unit) bool {
			otherWeb := moved && u.Revision.Service.HasWeb() != live.Revision.Service.HasWeb()
			return u.ID == live.ID && (otherWeb || !maps.Equal(u.Revision.Addresses, live.Revision.Addresses))
		})
	}
	// Do not swap these two calls. rollout.committed must read the rollout's state before rollout.follow, which may finish the rollout.
	e.decision.follow(o.Live, e.rollout.committed(o.Live.Instance))
	e.rollout.follow(o, age > 0, e.decision.Number)
}

// acceptRules applies the access and maintenance rules in the order o. It keeps the current rules if
// the host is told to leave the environment, or if a database restore has lost them.
func (e *environment) acceptRules(o wire.Order, holds bool) {
	if o.Leave || holds && o.Rules == "" && o.Editions == nil {
		return
	}
	// Apply the previous order's access rules before replacing them, because the event loop may not have done so yet.
	e.rules.Sync(e.Rules, e.NewestRules, false)
	e.Rules, e.NewestRules = o.Rules, e.rules.Follow(o.Editions, holds)
}

// join is called with the id of the cluster that the host is connected to. If the environment's state came from a
// different cluster, join resets it. Otherwise the old cluster's version stamps would make the new cluster's orders look
// outdated, and the old service could never be stopped. A state without a cluster id is assumed to belong to this cluster.
func (e *environment) join(cluster string) {
	if cluster == "" || e.Cluster == cluster || e.Stamp == (wire.Stamp{}) {
		return
	}
	if e.Cluster != "" {
		e.log.Warn("the host belongs to another fleet now, and stops this service; its data stays", "was", e.Cluster, "is", cluster)
		e.rollout.reset()
		e.decision.follow(wire.Decision{}, false)
		e.decision.reset()
		e.tasks.Restore(nil)
		e.data.LeaveFleet()
		e.authority = authority{Leaving: true, Rules: e.Rules, NewestRules: e.NewestRules}
		e.NewestRules.Editions = nil // Forget the rules' version numbers. They come from the old fleet and cannot be compared with the new fleet's.
		e.order = &wire.Order{Environment: e.name, Leave: true}
		e.boot.ordersArrived()
	}
	e.Cluster = cluster
	e.reconcile()
}

func (e *environment) reconcile() {
	e.rules.Sync(e.Rules, e.NewestRules, e.order != nil && !e.order.Leave) // Apply the rules before any request can be routed to a process.
	e.loop.Settle(e.pass)
	r := wire.Report{Environment: e.name}
	unsaved := e.data.Guard.Save()
	// Save the state only after traffic has been switched, because syncing to disk may be slow. If the
	// keeper crashes in between, the previous instance gets the traffic again.
	err := e.save()
	if err == nil {
		err = unsaved // The report has room for only one error, so use the earlier save's error only if e.save succeeded.
	}
	if err != nil {
		if e.rollout.canRevert() {
			e.rollout.failBlamelessly(err.Error())
			e.loop.Settle(e.pass)
		}
		r.Problem = err.Error()
		e.loop.WakeAt(time.Now().Add(time.Second))
	}
	if e.order == nil {
		e.domains.Sync(nil, e.serviceState())
	} else {
		e.domains.Sync(&domains.Order{Digest: e.order.Domains, Holds: e.Holds, Leaving: e.Leaving}, e.serviceState())
		e.prune()
	}
	r.Stamp, r.Holds, r.Commands = e.Stamp, e.Holds, e.tasks.Reports()
	r.Left = e.Leaving && e.revisions.Empty() && !e.busy() && len(e.tasks.Ended()) == 0 && unsaved == nil &&
		e.data.Guard.Host().Swap == ""
	e.decision.report(&r)
	e.rollout.report(&r)
	e.serving.report(&r, e.intent())
	e.reportRefusals(&r)
	e.reportStop(&r)
	e.reportClosure(&r)
	e.data.Report(&r, e.Cluster, e.decision.Base)
	r.Domains, r.DomainProblem = e.domains.Report()
	r.Rules, r.Problem = e.rules.Enforced(), cmp.Or(r.Problem, e.rules.Problem())
	r.Editions, r.KeptRules = e.NewestRules.Editions, e.rules.Kept()
	r.NewerCertificates = e.domains.Newer()
	e.publishDependencies()
	e.readiness.SetMissingTargets(e.name, e.dependencies.missingTargets(e.name))
	e.readiness.SetCopy(e.name, e.copyState())
	e.link.Report(r, e.resend)
	e.resend = false
}

// reportStop sets r.Remains to say what is still running after the environment was ordered to stop.
// The host acknowledges that order immediately, but a process can keep writing data until it exits.
func (e *environment) reportStop(r *wire.Report) {
	switch facts := e.dataFacts(); {
	case e.decision.Number == 0 || facts.Base != nil:
	case !facts.Stopped:
		r.Remains = "the service"
	case e.rollout.before != nil:
		r.Remains = "a migration"
	case facts.Writing:
		r.Remains = "a task or a command of env exec"
	default:
		r.Exited = true
	}
}

func (e *environment) pass() {
	e.decision.followMaintenance(e.isClosedToVisitors())
	e.decision.judgeWatch()
	e.rollout.advance(e.decision.adopted, e.data.Guard.Permit())
	e.rollout.judgeBefore()
	e.advanceData()
	e.decision.converge(e.serving.plan(e.intent()))
	e.boot.advanceBase(e.decision.Base != nil, e.decision.converging())
	e.orderFirstStart()
	in := e.intent()
	e.followStartup(in)
	e.applyClosure(in)
	if e.serving.arrange(in) {
		e.rollout.noteSwitch()
	}
	e.rollout.confirmRevert(e.serving.servesTarget(in) && e.data.Guard.Permit().Swap == home.SwapNothing)
	if e.order != nil {
		instance, stopped := e.commandInstance()
		e.tasks.Sync(e.order.Commands, instance, stopped)
	}
}

// intent returns which instances should run now.
func (e *environment) intent() intent {
	in := e.unrestrictedIntent().within(e.data.Guard.Permit())
	if e.boot.awaitsUsed() {
		in.booting, in.converging = true, nil
	}
	if e.Closure.Writes {
		return in.withoutWorkers()
	}
	return in
}

// unrestrictedIntent returns the instances that should run according to the live rollout and any
// rollout in progress. It does not yet apply the restrictions that protect the environment's data.
func (e *environment) unrestrictedIntent() intent {
	in := intent{booting: e.boot.holdsBase()}
	e.rollout.intend(&in)
	e.decision.intend(&in)
	return in
}

// busy reports whether a job or a command is running, or a process is stopping.
func (e *environment) busy() bool {
	return e.loop.Jobs() > 0 || e.processes.Stopping() || e.tasks.Len() > 0
}

// prune deletes the environment's unused revisions and secrets from the host. It keeps whatever the
// host may need to start an instance while no daemon is reachable.
func (e *environment) prune() {
	if e.loop.Jobs() > 0 || e.processes.Stopping() {
		return
	}
	e.data.Guard.Sweep(e.rollout.progress.ID, e.rollout.active() != nil, e.order.Prepared)
	in := e.unrestrictedIntent()
	instances := []*wire.Instance{in.base, in.prior, e.order.Live.Instance, e.order.Dormant}
	if r := e.order.Rollout; r != nil {
		instances = append(instances, &r.Candidate)
	}
	for u := range e.processes.Units() {
		instances = append(instances, &u.Instance)
	}
	keepRevisions, keepSecrets := slices.Clone(in.recent), []string(nil)
	if kept := e.rollout.keptRevision; kept != "" {
		keepRevisions = append(keepRevisions, kept)
	}
	for _, i := range instances {
		if i != nil {
			keepRevisions, keepSecrets = append(keepRevisions, i.Revision.ID), append(keepSecrets, i.ID)
		}
	}
	for _, rev := range append([]*model.Revision{e.serving.activated}, e.tasks.Revisions()...) {
		if rev != nil {
			keepRevisions, keepSecrets = append(keepRevisions, rev.ID), append(keepSecrets, rev.Stored.Instance)
		}
	}
	e.secrets.Prune(keepSecrets)
	if e.revisions.Prune(keepRevisions) && e.Leaving {
		e.output.Remove()
		e.requests.Remove()
	}
}

// erase deletes an environment's files, except its data, after the host has left the environment. It reports whether it deleted them.
func (e *environment) erase() bool {
	if !e.Leaving || e.serving.activated != nil || e.processes.Len() > 0 || e.busy() || e.data.Guard.Host().Swap != "" {
		return false
	}
	e.output.Remove()
	e.requests.Remove()
	var err error
	f := e.folder
	for _, path := range []string{f.Revisions(), f.Staging(), f.Secrets(), f.Domains(), f.Rules(), f.Restic(), f.State()} {
		err = errors.Join(err, os.RemoveAll(path))
	}
	if err != nil {
		e.log.Warn("cannot delete the environment's state", "err", err)
		return false
	}
	_, _ = os.Remove(e.folder.Images()), os.Remove(e.folder.Restoring()) // pruning has already emptied these folders
	_ = os.Remove(string(e.folder))                                      // the folder stays if it has data, or if an operator has put something there
	e.link.Forget(e.name)
	return true
}

// quiet reports whether the environment is idle enough for the keeper to replace its own binary: no work is in progress, and
// at most the live instance is running. If so, quiet saves the state for the new binary. It returns false if saving fails.
func (e *environment) quiet() bool {
	u, base := e.serving.unit, e.decision.Base
	return e.rollout.idle() && e.decision.idle() && !e.boot.holdsBase() && !e.boot.awaitsUsed() && !e.busy() &&
		e.processes.Len() <= 1 && (u == nil || base != nil && u.ID == base.ID) && (e.Stamp == (wire.Stamp{}) || e.save() == nil)
}

// routed reports whether request routing to this environment has been restored after a keeper upgrade. `healthy`
// holds the keys of the processes that were healthy before the upgrade. Other processes are not waited for.
func (e *environment) routed(healthy []string) bool {
	u := e.serving.unit
	return u == nil || u.Status().Backend != nil || !isHTTP(&u.Instance) || u.Status().Faults > 0 || !slices.Contains(healthy, u.Key())
}
