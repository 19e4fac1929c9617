// The work of one attempt, in order: directories, inputs, steps, outputs; and what its end means.

package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/masking"
	"github.com/forgeyard/forgeyard/roles/runner/internal/executor"
	"github.com/forgeyard/forgeyard/roles/runner/internal/gitindex"
	"github.com/forgeyard/forgeyard/roles/runner/internal/layers"
	"github.com/forgeyard/forgeyard/roles/runner/internal/registry"
	"github.com/forgeyard/forgeyard/roles/runner/internal/spool"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// result is how far an attempt came and how it ended there.
type result struct {
	executor.Exit
	began    bool  // a step may have run
	waited   error // it ended while it waited for something outside of this machine
	unkept   string
	cause    error // why it was made to end, of what came before the end of its work; nil: nothing did
	logBytes int64
	layers   *heldCache // the store of layers that the cleanup is to keep; may be nil
}

// exitedByItself reports whether the steps came to their own end, good or bad.
func (r result) exitedByItself() bool {
	return r.Code != nil && r.cause == nil && r.Limit == "" && !r.Late
}

// withCause records the cancellation cause at the moment the work ends. Cleanup can be slow, and a
// timeout or shutdown during cleanup must not change a finished result.
func withCause(ctx context.Context, res result) result {
	res.cause = context.Cause(ctx)
	return res
}

// job is what an offer's variables say of an attempt, and where on this agent it runs.
type job struct {
	model.Extras
	env    map[string]string
	place  *place
	images *registry.Session // nil unless it pushes or needs one
}

func (a *Agent) jobOf(o wire.Offer) job {
	env, extras := model.SplitExtras(o.Env)
	extras.Image = cmp.Or(extras.Image, a.cfg.DefaultImage)
	j := job{Extras: extras, env: env}
	if usesImages(o) && j.Image == "" {
		j.Caches = layers.WithCache(j.Caches)
	}
	return j
}

// perform executes an attempt. When it returns, no process of the attempt runs, and its log is complete, though
// perhaps not stored yet. Its cleanup may go on.
func (a *Agent) perform(ctx context.Context, at *attempt) (res result) {
	resumePreparing := a.preparations.giveWay()
	log := spool.New(a.cfg.Dir, at.offer.Lease, at.offer.LogLimit, a.space)
	log.Carried, at.log = make(chan bool, 1), log
	log.Begun = func() { a.keepLog(at.offer.Lease, log) }
	defer func() { res.logBytes = log.End() }()
	j := a.jobOf(at.offer)
	a.cleanups.await(ctx, j.cacheFamily())
	j.place = a.places.take(at.offer.Lease, j.cacheFamily())
	w, err := a.newWorkspace(j.place.root)
	defer func() { a.cleanUp(j, w, res.layers, resumePreparing) }()
	if err == nil {
		err = a.places.link(j.place, j.Image == "")
	}
	if err != nil {
		return withCause(ctx, result{Exit: executor.Exit{Err: err}})
	}
	if ctx.Err() != nil { // while its start was being synced; the lease may be over by now
		return withCause(ctx, result{})
	}
	if j.Image == "" {
		j.place.runtimeDir, err = a.places.runtimeDirs().Add(j.env)
		a.warn("a job gets no XDG_RUNTIME_DIR, so its Podman may have no network", err)
	}
	// The job can run after a failure: the daemon has renamed its caches, and bases are checked against their digests.
	a.warn("the caches from before this agent was trusted could not be removed", a.trust.adopt(at.offer.Trust, a.cfg.Dir, a.caches, w))
	return a.work(ctx, at, j, w, io.MultiWriter(at.tail, log))
}

// work fetches the inputs, runs the steps and stores the outputs. The job's timeout covers only the
// steps; transfers, including waits for a daemon or the artifact store, have their own.
func (a *Agent) work(ctx context.Context, at *attempt, j job, w workspace, out io.Writer) (res result) {
	values, err := a.secretsOf(ctx, at, j)
	if err != nil {
		_, _ = fmt.Fprintf(out, "== %s\n", err)
		return withCause(ctx, unfetched(err))
	}
	maps.Copy(j.env, values)
	for _, warning := range masking.Warnings(values) {
		_, _ = fmt.Fprintf(out, "== warning: %s\n", warning)
	}
	masked := masking.NewMasker(out, values)
	out = masked
	defer func() {
		masked.Flush()
		res.unkept = masked.Hide(res.unkept) // it may quote a file name that the job chose
	}()
	if err := a.withTransferTimeout(ctx, func(ctx context.Context) error { return a.fetchAll(ctx, at, w) }); err != nil {
		_, _ = fmt.Fprintf(out, "== %s\n", err)
		return withCause(ctx, unfetched(err))
	}
	held, err := a.restoreCaches(ctx, j, w, out)
	if err != nil {
		_, _ = fmt.Fprintf(out, "== %s\n", err)
		return withCause(ctx, result{Exit: executor.Exit{Err: err}})
	}
	if err := gitindex.Refresh(w.path(jobPart)); err != nil {
		_, _ = fmt.Fprintf(out, "== warning: git may take untouched files for changed: %v\n", err)
	}
	if usesImages(at.offer) {
		if j.images, err = a.openImages(ctx, at, j, w); err != nil {
			_, _ = fmt.Fprintf(out, "== %s\n", err)
			return withCause(ctx, unfetched(err))
		}
	}
	res = a.steps(ctx, a.taskOf(at, j, w), j.Services, at.offer.Timeout, out)
	if j.images != nil {
		a.closeImages(j.images)
	}
	// After the outputs, which may lie in a cache. A job that was killed may have left half a file in one.
	whole := res.exitedByItself()
	defer func() { res.layers = a.keepCaches(held, w, whole, out) }()
	if res.Limit != "" || res.Late || ctx.Err() != nil && res.cause != nil {
		return res
	}
	failed := res.Err != nil || res.Code == nil || *res.Code != 0 || res.cause != nil
	err = a.withTransferTimeout(ctx, func(ctx context.Context) error { return a.storeAll(ctx, at, j, w, failed, out) })
	if failed {
		return res // the step's failure is the result, whatever became of the outputs
	}
	var blamed *errNoOutput
	var later *retryableError
	switch {
	case errors.As(err, &blamed):
		res.unkept = blamed.reason
	case errors.As(err, &later):
		res.waited = err
	case err != nil:
		res.Err = err
	}
	return withCause(ctx, res)
}

func (a *Agent) steps(ctx context.Context, task executor.Task, services map[string]model.Service, timeout time.Duration, out io.Writer) result {
	ctx, stop := context.WithTimeoutCause(ctx, timeout, errTimeout)
	defer stop()
	run := a.cfg.Executor
	if a.cfg.Containers == nil && (task.Image != "" || len(services) > 0) { // its labels claimed otherwise
		return withCause(ctx, result{Exit: executor.Exit{Err: errors.New("this agent runs no containers: start it with --container-runtime")}})
	}
	if task.Image != "" {
		run = a.cfg.Containers
	}
	if len(services) > 0 {
		return withCause(ctx, result{began: true, Exit: a.cfg.Containers.RunWithServices(ctx, task, services, run, out)})
	}
	return withCause(ctx, result{began: true, Exit: run.Run(ctx, task, out)})
}

// withTransferTimeout runs f within Timing.Transfer.
func (a *Agent) withTransferTimeout(ctx context.Context, f func(context.Context) error) error {
	ctx, stop := context.WithTimeoutCause(ctx, a.cfg.Timing.Transfer, errTransfer)
	defer stop()
	return f(ctx)
}

func unfetched(err error) result {
	if later := (*retryableError)(nil); errors.As(err, &later) {
		return result{waited: err}
	}
	return result{Exit: executor.Exit{Err: err}}
}

func (a *Agent) taskOf(at *attempt, j job, w workspace) executor.Task {
	o := at.offer
	return executor.Task{
		Lease: o.Lease, Run: o.Run, Job: o.Job, Attempt: o.Attempt, Steps: o.Steps, Env: j.env, Image: j.Image,
		Dir: w.path(jobPart), Root: w.root, Home: w.path(homePart), Temp: j.place.temp,
		Guard: filepath.Join(a.cfg.Dir, guardFile), Life: at.life,
	}
}

// reportOf builds an attempt's report from its result and cancellation cause.
//
//	cause                 report
//	none                  the exit itself: succeeded, failed, error
//	none, but inputs or   Release, since nothing ran
//	outputs did not come  Complete(error), since it did
//	time limit            Complete(timeout)
//	cancelled             Complete(cancelled)
//	deadline, stopping,   Release: the attempt has no result, the job is queued again
//	dropped
//
// The deadline is kept twice, by the agent and by the task's supervisor: the one
// that is first makes the cause, the other finds the task dead.
func reportOf(lease string, x result, took time.Duration) wire.Message {
	cause := x.cause
	release := func(reason string) wire.Message {
		return wire.Message{Release: &wire.Release{Lease: lease, Reason: store.Text(reason, wire.MaxReason), Started: x.began}}
	}
	c := &wire.Complete{Lease: lease, ExitCode: x.Code, Duration: took, LogBytes: x.logBytes}
	switch {
	case errors.Is(cause, errCancelled):
		c.Outcome, c.Reason = model.Cancelled, errCancelled.Error()
	case cause != nil && !errors.Is(cause, errTimeout):
		return release(cause.Error())
	case cause == nil && x.Late:
		return release(executor.ErrDeadline.Error())
	case cause != nil:
		c.Outcome, c.Reason = model.TimedOut, "killed at its time limit"
	case x.waited != nil && !x.began:
		return release(x.waited.Error())
	case x.waited != nil:
		c.Outcome, c.Reason = model.Errored, x.waited.Error()
	case x.Limit != "":
		c.Outcome, c.Reason = model.Failed, x.Limit
	case x.Err != nil:
		c.Outcome, c.Reason = model.Errored, x.Err.Error()
	case x.unkept != "":
		c.Outcome, c.Reason = model.Failed, x.unkept
	case x.Signal != "":
		c.Outcome, c.Reason = model.Failed, "ended by signal: "+x.Signal
		c.ExitCode = executor.SignalStatus(x.Signal)
	case x.Code == nil:
		c.Outcome, c.Reason = model.Errored, "the executor returned no exit status"
	case *x.Code != 0:
		c.Outcome, c.Reason = model.Failed, fmt.Sprintf("exit status %d", *x.Code)
	default:
		c.Outcome = model.Succeeded
	}
	if x.Step != "" && (c.Outcome == model.Failed || c.Outcome == model.TimedOut || c.Outcome == model.Errored) && x.unkept == "" && x.waited == nil {
		c.Reason = fmt.Sprintf("step %s: %s", x.Step, c.Reason)
	}
	c.Reason = store.Text(c.Reason, wire.MaxReason)
	return wire.Message{Complete: c}
}
