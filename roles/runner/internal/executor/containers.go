// This file runs all steps of a task in one Podman or Docker container.
//
// The runtime's client runs below a supervisor, as a step would. A job cannot influence the client's environment. The only
// job-supplied arguments of the client are the image, and those variables whose names a shell cannot export.

package executor

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/forgeyard/forgeyard/roles/internal/container"
	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

const (
	// ownerLabel is the container label that tells which agent owns a container. Its value is the parent directory of Task.Root.
	ownerLabel = "forgeyard.work"
	// ownProcesses is the number of helper processes allowed on top of a job's process limit. They are the
	// container runtime's client, the runtime's monitor, and two processes for the script.
	ownProcesses = 4
	// threadsPerProcess is the factor that converts Limits.Processes to the container runtime's limit, which counts threads.
	threadsPerProcess = 8
)

// Containers runs each task in a container of its Image. A task needs its Root, Home and Temp.
type Containers struct {
	process   Process
	runtime   *container.Runtime
	networks  networks
	launchers container.Launchers
}

// NewContainers returns an executor that runs jobs in containers. The runtime argument is the podman or docker
// command, with its global options. runArgs holds extra options for its run subcommand, which override the
// executor's own. NewContainers fails if the runtime does not respond, or would ignore a resource limit in runArgs.
func NewContainers(ctx context.Context, p Process, runtime, runArgs []string) (*Containers, error) {
	r, err := container.Open(ctx, runtime, runArgs)
	if err != nil {
		return nil, fmt.Errorf("the container runtime cannot be used: %w; make `%s ps` work for this user, or change --container-runtime",
			err, strings.Join(runtime, " "))
	}
	if err := r.CheckOperatorLimits(); err != nil {
		return nil, err
	}
	return &Containers{process: p, runtime: r}, nil
}

// Warnings describes the features that the container runtime lacks on this machine. None of them prevents jobs from running.
func (c *Containers) Warnings() []string { return c.runtime.Warnings() }

// UsesRootDocker reports whether the container runtime is Docker running as root.
func (c *Containers) UsesRootDocker() bool { return c.runtime.Docker() && !c.runtime.Rootless() }

// Run runs the task's steps in a container, and otherwise behaves like the Process executor. It returns after the container has been removed.
func (c *Containers) Run(ctx context.Context, t Task, output io.Writer) Exit {
	if !model.ValidImage(t.Image) { // The runtime might misread an invalid image name as an option or a file name.
		return Exit{Err: fmt.Errorf("%q is not the name of an image", t.Image)}
	}
	progress, err := prepareMounts(t)
	if err != nil {
		return Exit{Err: fmt.Errorf("prepare the container's directories: %w", err)}
	}
	defer progress.Close()
	release, err := c.giveNetwork(ctx, &t)
	if err != nil {
		return Exit{Err: err}
	}
	defer release()
	p := c.process
	p.Limits = p.Limits.WithDefaults()
	name, script := "forgeyard-"+t.Lease, scriptOf(t)
	spec := c.stepsSpec(t, name, progress.Name(), script)
	if err := c.addLauncher(ctx, t, &spec); err != nil {
		return Exit{Err: err}
	}
	work := supervisor.Task{
		Steps: []supervisor.Step{{Argv: c.runtime.RunCommand(spec)}},
		Env:   append(os.Environ(), "FORGEYARD_LEASE="+t.Lease), Dir: t.Root,
		Container: &supervisor.Container{Input: script.text, Stop: stopLine, Remove: c.runtime.RemoveCommand(name), Processes: ownProcesses},
	}
	s, err := p.start()
	if err != nil {
		return Exit{Err: err}
	}
	x := s.wait(ctx, p, t, work, output, func() {})
	step, began := stepOf(progress, len(t.Steps))
	switch {
	case x.Err != nil:
		x.Code = nil // Drop the exit status, because it is that of the container runtime's client, and not of a step.
	case began:
		x.Step = t.Steps[step].Name
	case x.Code != nil && *x.Code != 0:
		x = Exit{Err: fmt.Errorf("no container of the image %s could be started; the image must exist and have %s; see the log", t.Image, supervisor.Shell)}
	}
	return x
}

// prepareMounts makes the job's temporary folder world-writable. It creates and returns the file in
// which the container's script records the number of the current step.
func prepareMounts(t Task) (*os.File, error) {
	// Programs that switch users, such as apt, expect a world-writable /tmp. Task.Root stays private.
	if err := os.Chmod(t.Temp, 0o777|fs.ModeSticky); err != nil {
		return nil, err
	}
	return os.OpenFile(filepath.Join(t.Root, "step"), os.O_CREATE|os.O_EXCL|os.O_RDONLY, 0o600)
}

// stepOf reads the index of the most recently started step from a job's progress file. It validates
// the index, because the job can write to that file.
func stepOf(progress io.Reader, steps int) (index int, began bool) {
	text, _ := io.ReadAll(io.LimitReader(progress, 16)) // An unreadable file means that no step began.
	index, err := strconv.Atoi(string(bytes.TrimSpace(text)))
	return index, err == nil && index >= 0 && index < steps
}

// spec returns what all containers of a task have in common.
func (c *Containers) spec(t Task, name, image string) container.Spec {
	return container.Spec{
		Name: name, Image: image, Labels: map[string]string{ownerLabel: filepath.Dir(t.Root)}, Network: t.network, Join: t.firstService,
		Threads: threadsPerProcess * (c.process.Limits.WithDefaults().Processes + ownProcesses),
	}
}

// stepsSpec returns the container that runs the steps.
func (c *Containers) stepsSpec(t Task, name, progress string, s script) container.Spec {
	spec := c.spec(t, name, t.Image)
	spec.Entrypoint, spec.Args, spec.Workdir, spec.Env = supervisor.Shell, []string{"-c", bootstrap}, insideDir, s.unexported
	spec.Interactive, spec.AsCaller = true, true
	// Mount each directory separately, so that the job cannot replace one with a symlink.
	spec.Mounts = []container.Mount{
		{Source: t.Dir, Target: insideDir}, {Source: t.Home, Target: insideHome}, {Source: t.Temp, Target: insideTemp},
		{Source: progress, Target: insideProgress},
	}
	return spec
}

// addLauncher changes spec so that a copy of the Forgeyard binary (the launcher) starts the
// container's command. It does nothing unless the container runtime needs that.
func (c *Containers) addLauncher(ctx context.Context, t Task, spec *container.Spec) error {
	if !c.runtime.NeedsLauncher() {
		return nil
	}
	launcher, err := c.launchers.Prepare(filepath.Dir(t.Root))
	if err != nil {
		return err
	}
	argv := slices.Concat([]string{spec.Entrypoint}, spec.Args)
	if spec.Entrypoint == "" {
		image, err := c.runtime.Configuration(ctx, spec.Image)
		if err != nil {
			return err
		}
		argv = slices.Concat(container.Entrypoint(image), spec.Args)
		if len(spec.Args) == 0 {
			argv = append(argv, image.Cmd...)
		}
	}
	launcher.Start(spec, append([]string{supervisor.ExecAtInit}, argv...)...)
	return nil
}

// RemoveAll removes the containers and networks of all tasks whose Root was in dir. It cleans up after supervisors that
// were killed together with their agent.
func (c *Containers) RemoveAll(ctx context.Context, dir string) error {
	names, err := c.runtime.Names(ctx, ownerLabel, dir)
	for _, name := range names {
		err = errors.Join(err, c.runtime.Remove(name))
	}
	if c.runtime.NeedsOwnNetwork() {
		err = errors.Join(err, c.runtime.RemoveNetworks(ctx, ownerLabel, dir))
	}
	return err
}

// Reclaim makes the agent's user the owner of all files below dir. Under rootless Podman a job can create files that
// belong to subordinate user IDs, which the agent could not remove.
func (c *Containers) Reclaim(dir string) error { return c.runtime.Reclaim(context.Background(), dir) }
