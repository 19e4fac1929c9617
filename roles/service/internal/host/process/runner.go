// This file runs a command with the variables and secrets of a service revision.

package process

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/masking"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Secrets supplies the secret values of a revision.
type Secrets interface {
	Values(rev model.Revision) (map[string]string, error)
}

// Runner runs the commands of one environment. It is safe for concurrent use.
type Runner struct {
	Host, Environment string
	Folder            folder.Folder
	Machine           Machine
	Secrets           Secrets
	Output            *output.Log
	Inherited         *Inherited // may be nil
	// PrivateAddress returns the host's current private IP address, or "". It may be nil if the host has none.
	PrivateAddress func() string

	mu      sync.Mutex
	maskers []recentMasker        // the maskers for recently used sets of secrets, newest first
	kills   map[string]forcedStop // the long-running processes whose last stop needed SIGKILL, keyed by Command.Name
}

// Run fills in c from the revision, and runs it. It masks secrets in the output, and writes it to the environment's log and to the given Tail.
func (r *Runner) Run(ctx context.Context, rev model.Revision, c Command, last *output.Tail) error {
	values, err := r.values(rev, c.Key)
	if err != nil {
		return err
	}
	privateIP := ""
	if r.PrivateAddress != nil {
		privateIP = r.PrivateAddress()
	}
	if rev, err = wire.ResolveOwnCopies(rev, privateIP); err != nil {
		return err
	}
	r.remember(values)
	c.Folder = cmp.Or(c.Folder, r.Folder)
	env := map[string]string{}
	for _, part := range []map[string]string{rev.Env, rev.UsedVariables(), values, c.Env, {
		"FORGEYARD_ENVIRONMENT": r.Environment, "FORGEYARD_VERSION": rev.Version, "FORGEYARD_REVISION": rev.ID,
		"FORGEYARD_HOST": r.Host, "FORGEYARD_DATA": c.Folder.Data(),
	}} {
		maps.Copy(env, part)
	}
	lines := r.Output.Writer(output.Source(rev.Version, c.Name), last)
	lines.Omit = c.Omit
	if c.Purpose != Check { // Do not log the warnings about secrets for a health check, because checks repeat and would fill the log.
		for _, warning := range masking.Warnings(values) {
			_, _ = fmt.Fprintf(lines, model.LogWarning+"%s\n", warning)
		}
	}
	var masked io.Writer = lines
	if c.Copy != nil {
		masked = io.MultiWriter(lines, c.Copy)
	}
	masker := masking.NewMasker(masked, values)
	defer lines.Flush()
	defer masker.Flush()
	c.Env, c.Dir, c.Output, c.Grace = env, r.Folder.Revision(rev.ID), masker, time.Duration(rev.Service.Drain)
	c.Service, c.Image, c.Limits = rev.Service, ImageOf(r.Folder, rev), c.Limits.Or(rev.Service.Limits)
	c.Hosts, c.Uses, c.UsedEnvironments = rev.UsedHosts(), rev.Addresses, slices.Collect(maps.Values(rev.Uses))
	if a := c.Attached; a != nil { // Send the output to the attached client, and not to the environment's log.
		out, errs := masking.NewMasker(c.Copy, values), masking.NewMasker(c.Copy, values)
		defer out.Flush()
		defer errs.Flush()
		a.Output, a.Errors = io.MultiWriter(a.Output, out), io.MultiWriter(a.Errors, errs)
	}
	c.Note = func(text string) { r.Output.Note(output.Source(rev.Version, c.Name), text) }
	if c.Isolated || c.Folder.IsScratch() {
		c.Hosts, c.Uses, c.UsedEnvironments = nil, nil, nil
	}
	if c.Folder.IsScratch() {
		if !c.KeepsFiles {
			c.Grace = 0
		}
		return r.Machine.Run(ctx, c)
	}
	if c.Yields = rev.Yields; rev.Offline {
		c.Offline, c.Reachable = true, reachable(rev, privateIP, env)
	}
	if c.Disposable {
		c.Grace = 0
		return r.Machine.Run(ctx, c)
	}
	killed := false
	c.Killed = func() { killed = true }
	err = r.Machine.Run(ctx, c)
	if killed || ctx.Err() != nil {
		r.recordStop(rev, c, killed, err)
	}
	return err
}

// RunToEnd runs a command that must end within timeout.
func (r *Runner) RunToEnd(ctx context.Context, rev model.Revision, purpose Purpose, argv []string, timeout time.Duration, last *output.Tail) error {
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, expired(purpose, timeout))
	defer cancel()
	until := time.Now().Add(timeout + time.Duration(rev.Service.Drain))
	c, blocked := Command{Purpose: purpose, Argv: argv, Until: until, Started: func() {}}, ""
	// Check that the `before` command can reach the used environments. It is usually a migration, and so
	// the first part of a rollout to connect to the database.
	if purpose == Before {
		c.Blocked = func(problem string, _ bool) {
			if problem != "" && problem != blocked { // Report the blocked connection at once, because the command may hang for minutes before it gives up.
				r.Output.Note(output.Source(rev.Version, ""), problem)
			}
			blocked = problem
		}
	}
	err := r.Run(ctx, rev, c, last)
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	if err != nil && blocked != "" {
		err = fmt.Errorf("%w; %s", err, blocked)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", purpose, err)
	}
	return nil
}

// expired returns the error for a command that has timed out. Where possible, the message names the setting that controls the timeout.
func expired(purpose Purpose, timeout time.Duration) error {
	switch purpose {
	case Before:
		return fmt.Errorf("it did not end within %s; the limit is timeout in service.yaml; %s",
			timeout, wire.StatementMayRun)
	case Activate, Deactivate:
		return fmt.Errorf("it did not end within %s; the limit is timeout in service.yaml", timeout)
	case Check:
		return fmt.Errorf("it did not end within %s; the limit is health.timeout", timeout)
	}
	return fmt.Errorf("it did not end within %s", timeout)
}

// Hide masks the secrets of the most recently started revisions in text. Process output is masked separately.
func (r *Runner) Hide(text string) string {
	r.mu.Lock()
	maskers := r.maskers
	r.mu.Unlock()
	for _, m := range maskers {
		text = m.masker.Hide(text)
	}
	return text
}

// LearnSecrets registers an instance's secrets, so that Hide masks them even before any of the instance's processes has been started or adopted.
func (r *Runner) LearnSecrets(i wire.Instance) {
	// An error is ignored here, because the instance's first command hits and reports the same error.
	if values, err := r.values(i.Revision, r.unitKey(i.ID, "")); err == nil {
		r.remember(values)
	}
}

// unitKey returns the key that identifies a Unit, which runs an instance's main process or one of its workers. The key is the same in every keeper binary, so
// that a new binary can adopt the unit's process.
func (r *Runner) unitKey(instance, worker string) string {
	return r.Environment + " " + instance + " " + worker
}

// values returns a process's secret values. If the process was adopted from the previous keeper, the secret files may have changed
// or been removed since it started. In that case values returns the secrets that the process started with, and never fails.
func (r *Runner) values(rev model.Revision, key string) (map[string]string, error) {
	names := rev.Service.Secrets
	has, adopted := r.Inherited.secrets(key, names)
	if !adopted {
		return r.Secrets.Values(rev)
	}
	values := map[string]string{}
	for _, name := range names {
		// The secret was not found in the running process's environment variables, which some servers
		// overwrite. Use the secret's current value instead.
		if has[name] == "" {
			rev.Service.Secrets = []string{name}
			present, _ := r.Secrets.Values(rev) // The error is ignored, because the process is already running and does not need the value to start.
			maps.Copy(values, present)
		}
	}
	maps.Copy(values, has)
	return values, nil
}

type recentMasker struct {
	values map[string]string
	masker *masking.Masker
}

// remember adds a set of secret values to be masked in output. The last eight sets are kept, because
// the live instance still uses the old values while a candidate starts with new ones.
func (r *Runner) remember(values map[string]string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(values) > 0 && !slices.ContainsFunc(r.maskers, func(m recentMasker) bool { return maps.Equal(m.values, values) }) {
		r.maskers = append([]recentMasker{{values, masking.NewMasker(io.Discard, values)}}, r.maskers[:min(len(r.maskers), 7)]...)
	}
}
