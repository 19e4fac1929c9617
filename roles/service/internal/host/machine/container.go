// This file runs a command in a container. The runtime's client runs as the child of a supervisor process, as any other command does.

package machine

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/container"
	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/staging"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/wayout"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const ownerLabel = "forgeyard.keeper"

// containers manages a keeper's containers.
type containers struct {
	dir     string   // the keeper's folder
	command []string // the runtime's command with its global options; if empty, defaultRuntime chooses one
	runArgs []string

	launchers container.Launchers
	rules     firewallRules
	wayOut    wayout.Checker

	mu    sync.Mutex
	found *container.Runtime
}

// UseRuntime sets the container runtime and extra options for its run command. It removes the containers that an
// earlier keeper has left; their processes have ended with their supervisors. Call it before the first Run.
func (m *Machine) UseRuntime(command, runArgs []string) {
	c := &m.containers
	c.dir, c.command, c.runArgs = m.dir, command, runArgs
	if !c.hasRunAny() {
		return
	}
	if err := c.removeLeftovers(); err != nil { // only log the error, because the other services must still start
		m.log.Warn("cannot remove the containers that the previous keeper left", "err", err)
	}
}

// folder returns the directory that has one subfolder for each container.
// The subfolders hold secrets, so only the keeper and the container's group may enter them.
func (c *containers) folder(name ...string) string {
	return filepath.Join(c.dir, "containers", filepath.Join(name...))
}

// openFolder makes the folder that holds all containers' folders traversable (0711), so that the container runtime
// can enter it from a user namespace. It first makes each existing subfolder private, because keepers before 0.5.0
// protected only the parent. Running containers are unaffected, since they have already read their subfolders.
func (c *containers) openFolder() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if info, err := os.Stat(c.folder()); err == nil && info.Mode().Perm() == 0o711 {
		return nil
	}
	err := os.MkdirAll(c.folder(), 0o700)
	entries, _ := os.ReadDir(c.folder()) // A missing folder counts as empty.
	for _, entry := range entries {
		if failed := os.Chmod(c.folder(entry.Name()), 0o700); !errors.Is(failed, fs.ErrNotExist) {
			err = errors.Join(err, failed)
		}
	}
	if err != nil {
		return err
	}
	return os.Chmod(c.folder(), 0o711)
}

func (c *containers) removeLeftovers() error {
	r, err := c.runtime()
	if err != nil {
		return err
	}
	names, err := r.Names(context.Background(), ownerLabel, c.dir)
	err = errors.Join(err, c.recordRuntime(r)) // Keepers before 0.10.0 did not record the runtime, and their containers may run for months, so record it now.
	for _, name := range names {
		if !c.supervised(name) {
			err = errors.Join(err, r.Remove(name))
		}
	}
	entries, _ := os.ReadDir(c.folder())
	running := false
	for _, entry := range entries {
		if c.supervised(entry.Name()) {
			running = true
		} else {
			err = errors.Join(err, c.discard(entry.Name()))
		}
	}
	if !running {
		err = errors.Join(err, c.launchers.RemoveOld(c.dir))
	}
	return err
}

// volumesFile is a file in a container's folder. It lists the runtime's volumes that must be deleted with the container.
const volumesFile = "temporary-volumes"

// discard removes the temporary volumes and the folder of a container that has ended.
// If a volume cannot be removed, the list of volumes is kept for a later attempt.
func (c *containers) discard(name string) error {
	if list, err := os.ReadFile(c.folder(name, volumesFile)); err == nil {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		r, err := c.runtime()
		if err == nil {
			err = r.RemoveVolumes(ctx, strings.Fields(string(list)))
		}
		if err != nil {
			return errors.Join(err, os.RemoveAll(c.folder(name, supervisor.ContainedFile))) // Remove this file anyway, because it holds the secrets.
		}
	}
	return os.RemoveAll(c.folder(name))
}

// supervised reports whether a container's supervisor process is still running. Supervisors keep running while the keeper switches to a new binary.
func (c *containers) supervised(name string) bool {
	return supervisor.HoldsLifeline(c.folder(name, supervisor.LifelineFile))
}

// awaitStart returns once a container's first process runs, or the container has failed to start. Docker publishes a port
// before the container's network is up. A probe at that moment makes the kernel's lookup of the container's address fail,
// and every connection then waits a second for the next lookup.
func (c *containers) awaitStart(ctx context.Context, name string) {
	const patience, interval = 3 * time.Second, 3 * time.Millisecond
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for c.supervised(name) && !supervisor.HasFirstProcess(c.folder(name, supervisor.ContainedFile)) && backoff.Sleep(ctx, interval) == nil {
	}
}

// runtime returns the container runtime. A failed lookup is not cached, because an operator may install a runtime while
// the keeper runs.
func (c *containers) runtime() (_ *container.Runtime, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.found != nil {
		return c.found, nil
	}
	command := c.command
	if len(command) == 0 {
		program, err := c.defaultRuntime()
		if err != nil {
			return nil, err
		}
		command = []string{program}
	}
	c.found, err = container.Open(context.Background(), command, c.runArgs)
	switch missing := errors.Is(err, container.ErrNotInstalled); {
	case missing && command[0] == c.usedRuntime():
		err = fmt.Errorf("this host has run its images with %s, which is no longer installed; install it again, "+
			"or name another runtime with the keeper's --container-runtime", command[0])
	case missing:
		err = fmt.Errorf("this host has no %s; install Podman or Docker, or name one with the keeper's --container-runtime", command[0])
	}
	return c.found, err
}

// runtimeFor returns the container runtime, or an error if the operator does not allow the image's environment to run images.
func (m *Machine) runtimeFor(i process.Image) (*container.Runtime, error) {
	name := i.Folder.Environment()
	if m.images != nil && !slices.ContainsFunc(m.images, func(pattern string) bool { matches, _ := path.Match(pattern, name); return matches }) {
		return nil, fmt.Errorf("this host does not let %s run images; add it to the keeper's --images", name)
	}
	return m.containers.runtime()
}

// describe returns the runtime's description of an image. It loads the image again if that is needed.
func (m *Machine) describe(ctx context.Context, i process.Image) (container.Image, error) {
	// Use the saved image description only if it is complete. One saved before Forgeyard 0.5.0 lacks fields such as Architecture.
	if image, err := readRecord(recordOf(i)); err == nil && image.Architecture != "" {
		return image, nil
	}
	if _, err := m.LoadImage(ctx, i); err != nil {
		return container.Image{}, err
	}
	r, err := m.containers.runtime()
	if err != nil {
		return container.Image{}, err
	}
	return r.Inspect(ctx, ownName(recordOf(i)))
}

// CheckImage implements revisions.Machine.
func (m *Machine) CheckImage(ctx context.Context, i process.Image, s model.Service) (warning string, err error) {
	r, err := m.runtimeFor(i)
	if err != nil {
		return "", err
	}
	image, err := m.describe(ctx, i)
	switch limits := s.AllLimits(); {
	case err != nil:
		return "", err
	case !runsHere(image.Architecture):
		return "", staging.BadRelease(fmt.Errorf("image: it was built for %s, and this host is %s; build it with --platform linux/%[2]s",
			image.Architecture, runtime.GOARCH))
	case limits.Memory != "" && !r.Enforces(container.Memory), limits.CPUs != "" && !r.Enforces(container.CPU):
		return "", staging.BadRelease(fmt.Errorf("limits: this host's runtime would ignore them: %s", r.WhyUnenforced()))
	}
	return s.UnkeptVolumes(image.Config.Volumes), nil
}

// runsHere reports whether this machine runs the programs of an architecture without an emulator.
func runsHere(architecture string) bool {
	return architecture == "" || architecture == runtime.GOARCH || architecture == map[string]string{"amd64": "386", "arm64": "arm"}[runtime.GOARCH]
}

// newContainerName returns a name such as forgeyard-shop-production-web-k3x7qa2m. It has at most 63 characters, because a runtime
// may use it in DNS.
func newContainerName(c process.Command) string {
	subject := strings.ReplaceAll(c.Folder.Environment(), "/", "-") + "-" + kindOf(c)
	return fmt.Sprintf("forgeyard-%.44s-%.8s", subject, strings.ToLower(rand.Text()))
}

// contain rewrites a supervisor task to run its command in a container. The caller must call the returned function with the task's result.
func (m *Machine) contain(ctx context.Context, c process.Command, owner account, copying *imageCopy, task *supervisor.Task) (finish func(error), err error) {
	image, err := m.describe(ctx, *c.Image)
	if err != nil {
		return nil, err
	}
	r, err := m.containers.runtime()
	if err != nil {
		return nil, err
	}
	first, err := m.containers.launchers.Prepare(m.dir)
	if err != nil {
		return nil, err
	}
	if err := m.containers.recordRuntime(r); err != nil { // Do not fail on this error, because the container must start even on a full disk.
		m.log.Warn("cannot record which container runtime this host uses", "err", err)
	}
	name := newContainerName(c)
	dir := m.containers.folder(name)
	spec := container.Spec{
		Name: name, Labels: map[string]string{ownerLabel: m.dir, "forgeyard.environment": c.Folder.Environment(), "forgeyard.process": kindOf(c)},
		Image: image.ID, Loaded: true, NoHealthcheck: true,
		Mounts: []container.Mount{
			{Source: dir, Target: supervisor.ContainedDir, ReadOnly: true, Shared: true},
			{Source: filepath.Join(dir, reportFile), Target: supervisor.ReportPath, Shared: true},
		},
	}
	first.Start(&spec, supervisor.ContainAtInit)
	addUser(&spec, owner, r.Rootless())
	var inside supervisor.Contained
	if copying != nil {
		inside = copying.addTo(&spec)
	} else if inside, err = addCommand(&spec, c, image.Config); err == nil {
		// Change only the group. The data folder keeps its owner, and the container can write to it whichever user the image runs as.
		err = errors.Join(os.Chown(c.Folder.Data(), -1, owner.containerGroup()), os.Chmod(c.Folder.Data(), 0o770|fs.ModeSetgid))
		err = errors.Join(err, keepInnerVolumes(&spec, c, image.Config, r.Docker()))
	}
	if err != nil {
		return nil, err
	}
	// Apply the image's LD_PRELOAD only to the image's own command, and not to the container's first process, which is Forgeyard's binary.
	if i := slices.IndexFunc(image.Config.Env, func(v string) bool { return strings.HasPrefix(v, "LD_PRELOAD=") }); i >= 0 {
		spec.Env, inside.Env = []string{"LD_PRELOAD="}, append([]string{image.Config.Env[i]}, inside.Env...)
	}
	if c.OffersOwner {
		inside.Env = append(inside.Env, "FORGEYARD_AS_OWNER="+first.Command(supervisor.AsOwnerAtInit))
	}
	inside.Piped = hasBulkInput(c)
	text, _ := json.Marshal(inside) // Encoding strings cannot fail.
	lifeline, file := filepath.Join(dir, supervisor.LifelineFile), filepath.Join(dir, supervisor.ContainedFile)
	err = errors.Join(m.containers.openFolder(), makePrivate(dir, owner.containerGroup()), os.WriteFile(lifeline, nil, 0o644), os.WriteFile(file, text, 0o644))
	// Make the report file world-writable, because the container's user is not known here. That is safe, because the file's folder is private.
	if report := filepath.Join(dir, reportFile); err == nil {
		err = errors.Join(os.WriteFile(report, nil, 0o666), os.Chmod(report, 0o666))
	}
	if volumes := r.NameVolumes(&spec, image.Config.Volumes); err == nil && volumes != nil {
		err = os.WriteFile(filepath.Join(dir, volumesFile), []byte(strings.Join(volumes, "\n")), 0o600)
	}
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	task.Steps = []supervisor.Step{{Argv: r.RunCommand(spec)}}
	task.Env, task.User, task.Container = os.Environ(), nil, &supervisor.Container{Remove: r.RemoveCommand(name), Lifeline: lifeline}
	if inside.Replace {
		task.Container.StopSignal = inside.StopSignal
	}
	return func(result error) {
		var exit process.ExitError
		// Remove the container here, because the runtime's client may have exited without removing it.
		if exited := errors.As(result, &exit); ctx.Err() != nil || result != nil && !exited {
			if err := r.Remove(name); err != nil {
				m.log.Warn("cannot remove a container", "name", name, "err", err)
			}
		} else if exit.Code == container.RunFailed { // The runtime could not start the container, perhaps because somebody has pruned the image.
			_, _ = m.LoadImage(ctx, *c.Image)
		}
		_ = m.containers.discard(name) // The error is ignored, because the next keeper tries the removal again.
	}, nil
}
