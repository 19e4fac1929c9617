// Package attempt performs one attempt of a job: prepare, fetch, run, store, clean up, report. Start at [Runner.Run].
package attempt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/masking"
	"github.com/forgeyard/forgeyard/roles/internal/tail"
	"github.com/forgeyard/forgeyard/roles/runner/internal/executor"
	"github.com/forgeyard/forgeyard/roles/runner/internal/gitindex"
	"github.com/forgeyard/forgeyard/roles/runner/internal/images"
	"github.com/forgeyard/forgeyard/roles/runner/internal/inputs"
	"github.com/forgeyard/forgeyard/roles/runner/internal/jobcache"
	"github.com/forgeyard/forgeyard/roles/runner/internal/layers"
	"github.com/forgeyard/forgeyard/roles/runner/internal/outputs"
	"github.com/forgeyard/forgeyard/roles/runner/internal/spool"
	"github.com/forgeyard/forgeyard/roles/runner/internal/transfer"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/internal/workspace"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// Runner holds the dependencies that an agent's attempts share.
type Runner struct {
	Executor        executor.Executor
	Containers      *executor.Containers // nil if the agent runs no containers
	DefaultImage    string
	SecretsDir      string
	TransferTimeout time.Duration
	Streams         *transfer.Streams
	Workspaces      *workspace.Manager
	Inputs          *inputs.Unpacker
	Caches          *jobcache.Manager
	Images          *images.Manager
	Logger          *slog.Logger
}

// Job holds a job offer that the agent may start, and the destinations for the job's progress and output.
type Job struct {
	Offer wire.Offer
	Life  *executor.Lifeline
	Log   *spool.Spool
	Tail  *tail.Buffer // the last bytes of the output, which are sent with the completion message
}

// attempt is the state of one call of Run.
type attempt struct {
	*Runner
	Job
	extras model.Extras
	env    map[string]string
	fleet  transfer.Client
	out    io.Writer // the job's log; masked once the secrets are known

	masker     *masking.Masker
	dirs       *workspace.Workspace
	caches     jobcache.Held
	pushes     *images.Job // nil unless the job pushes or needs an image
	keepLayers func()      // saves the container layer cache during cleanup, because that is slow; may be nil
}

// Run executes one attempt of a job. It returns the message for the daemon (Complete or Release) and the length of the log. When Run returns,
// all the attempt's processes have exited and its log is complete. Uploading the log and removing the directories may still be in progress.
func (r *Runner) Run(ctx context.Context, job Job) (report wire.Message, logBytes int64) {
	began := time.Now()
	resumePreparing := r.Inputs.Pause()
	a := r.newAttempt(job)
	res := a.work(ctx)
	if a.masker != nil {
		a.masker.Flush()
		res.unkept = a.masker.Hide(res.unkept) // Mask secrets in the message, because it may quote a file name that the job chose.
	}
	r.Workspaces.Release(a.dirs, a.keepLayers, resumePreparing)

	res.logBytes = job.Log.End()
	report = reportOf(job.Offer.Lease, res, time.Since(began))
	if c := report.Complete; c != nil {
		c.Tail = job.Tail.Bytes()
		c.WholeLog = job.Log.Equals(c.Tail)
	}
	return report, res.logBytes
}

func (r *Runner) newAttempt(job Job) *attempt {
	env, extras := model.SplitExtras(job.Offer.Env)
	extras.Image = cmp.Or(extras.Image, r.DefaultImage)
	if images.UsedBy(job.Offer) && extras.Image == "" {
		extras.Caches = layers.WithCache(extras.Caches)
	}
	fleet := transfer.Client{Streams: r.Streams, Lease: job.Offer.Lease, Timeout: r.TransferTimeout, SetNote: job.Life.SetNote, Logger: r.Logger}
	return &attempt{Runner: r, Job: job, extras: extras, env: env, fleet: fleet, out: io.MultiWriter(job.Tail, job.Log)}
}

// work runs those stages of an attempt that determine its result, from creating the workspace on. The job's timeout applies
// only to its steps. Downloads and uploads have separate timeouts, which include any wait for a daemon or the artifact store.
func (a *attempt) work(ctx context.Context) result {
	if err := a.createWorkspace(ctx); err != nil {
		return result{}.with(ctx, err)
	}
	for _, prepare := range []func(context.Context) error{a.loadSecrets, a.fetchInputs, a.restoreCaches, a.openImages} {
		if err := prepare(ctx); err != nil {
			a.logf("%s", err)
			return result{}.with(ctx, err)
		}
	}
	steps := a.runSteps(ctx)
	if a.pushes != nil {
		a.pushes.EndSteps(a.Tail.Bytes(), a.out)
		defer a.pushes.Close()
	}
	res := a.storeOutputs(ctx, steps)
	// Save the caches only after storing the outputs, because an output may be inside a cache directory.
	// Tell Keep whether the job was killed, since it may then have left partial files.
	a.keepLayers = a.Caches.Keep(a.caches, a.dirs, steps.exitedByItself(), a.out)
	return res
}

// logf writes a message from the agent itself to the job's log.
func (a *attempt) logf(format string, args ...any) {
	_, _ = fmt.Fprintf(a.out, "== %s\n", fmt.Sprintf(format, args...)) // The error can be ignored, because the log spool records its own write failures.
}

func (a *attempt) createWorkspace(ctx context.Context) (err error) {
	onMachine := a.extras.Image == ""
	a.dirs, err = a.Workspaces.Create(ctx, a.Offer.Lease, jobcache.Family(a.extras), onMachine)
	if err != nil {
		return err
	}
	if err := ctx.Err(); err != nil { // The lease may have expired or been cancelled while the job's start was being synced to the agent's journal.
		return err
	}
	if onMachine {
		a.Workspaces.AddRuntimeDir(a.dirs, a.env)
	}
	// Failing to remove the caches from before the agent was trusted is harmless. The job cannot use them,
	// because the daemon has given its caches new names. Cached source trees are verified by digest.
	if err := a.Caches.AdoptTrust(a.Offer.Trust, a.dirs); err != nil {
		a.Logger.Warn("the caches from before this agent was trusted could not be removed", "err", err)
	}
	return nil
}

// loadSecrets adds the job's secrets to its variables, and masks them in all later output. They stay in memory.
func (a *attempt) loadSecrets(ctx context.Context) error {
	values, err := a.secrets(ctx)
	if err != nil {
		return err
	}
	maps.Copy(a.env, values)
	for _, warning := range masking.Warnings(values) {
		a.logf("warning: %s", warning)
	}
	a.masker = masking.NewMasker(a.out, values)
	a.out = a.masker
	return nil
}

func (a *attempt) secrets(ctx context.Context) (map[string]string, error) {
	if !a.extras.StoredSecrets {
		return readSecrets(a.SecretsDir, a.extras.Secrets)
	}
	values, err := a.fleet.Secrets(ctx)
	if err != nil {
		return nil, fmt.Errorf("the job's secrets cannot be fetched: %w", err)
	}
	return values, overrideSecrets(values, a.SecretsDir, a.extras.Secrets, a.env["FORGEYARD_REPO"])
}

func (a *attempt) fetchInputs(ctx context.Context) error {
	ctx, cancel := a.fleet.WithTimeout(ctx)
	defer cancel()
	return a.Inputs.Fill(ctx, a.dirs, a.Offer, a.fleet.Fetch)
}

// restoreCaches restores the job's caches. That may change the modification times of its files, so it also refreshes Git's index.
func (a *attempt) restoreCaches(ctx context.Context) (err error) {
	a.caches, err = a.Caches.Restore(ctx, a.extras, a.dirs, a.out)
	if err != nil {
		return err
	}
	if err := gitindex.Refresh(a.dirs.Path(workspace.Job)); err != nil {
		a.logf("warning: git may report unchanged files as modified: %v", err)
	}
	return nil
}

func (a *attempt) openImages(ctx context.Context) (err error) {
	if !images.UsedBy(a.Offer) {
		return nil
	}
	a.pushes, err = a.Images.Open(ctx, a.Offer, a.extras, a.dirs, a.fleet)
	if err == nil {
		maps.Copy(a.env, a.pushes.Env)
	}
	return err
}

func (a *attempt) runSteps(ctx context.Context) result {
	o, services := a.Offer, a.extras.Services
	ctx, cancel := context.WithTimeoutCause(ctx, o.Timeout, errTimeout)
	defer cancel()
	task := executor.Task{
		Lease: o.Lease, Run: o.Run, Job: o.Job, Attempt: o.Attempt, Steps: o.Steps, Env: a.env, Image: a.extras.Image,
		Dir: a.dirs.Path(workspace.Job), Root: a.dirs.Root, Home: a.dirs.Path(workspace.Home), Temp: a.dirs.Temp,
		Guard: a.Workspaces.Guard(), Life: a.Life,
	}
	// The job needs containers but the agent has no runtime, so its labels were wrong.
	if a.Containers == nil && (task.Image != "" || len(services) > 0) {
		return result{}.with(ctx, errors.New("this agent runs no containers: start it with --container-runtime"))
	}
	run := a.Executor
	if task.Image != "" {
		run = a.Containers
	}
	res := result{began: true}
	if len(services) > 0 {
		res.Exit = a.Containers.RunWithServices(ctx, task, services, run, a.out)
	} else {
		res.Exit = run.Run(ctx, task, a.out)
	}
	return res.with(ctx, nil)
}

// storeOutputs stores the outputs in order, and returns the attempt's result. After a step or an output has failed, it
// stores only the outputs with `when: always`.
func (a *attempt) storeOutputs(ctx context.Context, steps result) result {
	if steps.Limit != "" || steps.Late || ctx.Err() != nil && steps.cause != nil {
		return steps
	}
	storing, cancel := a.fleet.WithTimeout(ctx)
	defer cancel()
	var first error
	for _, out := range a.Offer.Outputs {
		if (!steps.succeeded() || first != nil) && !slices.Contains(a.extras.Always, out.Name) {
			continue
		}
		if err := a.storeOutput(storing, out); err != nil {
			a.logf("%s", err)
			if first == nil {
				first = err
			}
		}
	}
	if !steps.succeeded() {
		return steps // Report the step's failure, regardless of whether the outputs could be stored.
	}
	return steps.with(ctx, first)
}

func (a *attempt) storeOutput(ctx context.Context, out model.Output) (err error) {
	// Do not remove the file here: the next output overwrites it, and a slow removal must not delay the completion.
	file := filepath.Join(a.dirs.Path(workspace.Stage), "output")
	var packed wire.Store
	if out.Image {
		packed, err = a.pushes.Pack(ctx, out, file, a.out)
	} else {
		packed, err = outputs.Pack(ctx, a.dirs.Path(workspace.Job), out, file, a.out)
	}
	if err != nil {
		return err
	}
	if err := a.fleet.Store(ctx, packed, file); err != nil {
		return fmt.Errorf("the output %s cannot be stored: %w", out.Name, err)
	}
	return nil
}
