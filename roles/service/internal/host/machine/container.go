// Running a command in a container. The runtime's client runs below a supervisor, as any other command does.

package machine

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/forgeyard/forgeyard/roles/internal/container"
	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
)

const (
	ownerLabel = "forgeyard.keeper"
	insideData = "/forgeyard/data"
)

// containers is a keeper's use of the container runtime.
type containers struct {
	dir     string   // the keeper's
	command []string // the runtime with its global options; none: podman, or else docker
	runArgs []string

	mu       sync.Mutex
	found    *container.Runtime
	launches launcher
}

// UseRuntime names the container runtime and further options of its run command. It removes the containers that an
// earlier keeper has left; their processes have ended with their supervisors. Call it before the first Run.
func (m *Machine) UseRuntime(command, runArgs []string) {
	c := &m.containers
	c.dir, c.command, c.runArgs = m.dir, command, runArgs
	if _, err := os.Stat(c.folder()); err != nil {
		return // no container has ever run here
	}
	if err := c.removeLeftovers(); err != nil { // the other services must start all the same
		m.log.Warn("cannot remove the containers of the last keeper", "err", err)
	}
}

// folder has one folder for each container. Only the keeper may enter it, because they hold secrets.
func (c *containers) folder(name ...string) string {
	return filepath.Join(c.dir, "containers", filepath.Join(name...))
}

func (c *containers) removeLeftovers() error {
	r, err := c.runtime()
	if err != nil {
		return err
	}
	names, err := r.Names(context.Background(), ownerLabel, c.dir)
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
			err = errors.Join(err, os.RemoveAll(c.folder(entry.Name())))
		}
	}
	if !running {
		err = errors.Join(err, c.removeOldLaunchers())
	}
	return err
}

// supervised reports whether a container's supervisor is alive, as it is when a keeper replaces itself.
func (c *containers) supervised(name string) bool {
	return supervisor.HoldsLifeline(c.folder(name, supervisor.LifelineFile))
}

// runtime looks again after a failure, since an operator may install one while the keeper runs.
func (c *containers) runtime() (_ *container.Runtime, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.found != nil {
		return c.found, nil
	}
	command := c.command
	if len(command) == 0 {
		command = []string{container.Default()}
	}
	if c.found, err = container.Open(context.Background(), command, c.runArgs); errors.Is(err, container.ErrNotInstalled) {
		err = fmt.Errorf("this host has no %s; install Podman or Docker, or name one with the keeper's --container-runtime", command[0])
	}
	return c.found, err
}

// contain turns a task into one that runs the command in a container. finish must be called with the task's result.
func (m *Machine) contain(ctx context.Context, c process.Command, owner account, task *supervisor.Task) (finish func(error), err error) {
	facts, err := readRecord(recordOf(*c.Image))
	if err != nil {
		if _, err = m.LoadImage(ctx, *c.Image); err == nil {
			facts, err = readRecord(recordOf(*c.Image))
		}
	}
	r, noRuntime := m.containers.runtime()
	first, noLauncher := m.containers.launcher()
	if err = cmp.Or(err, noRuntime, noLauncher); err != nil {
		return nil, err
	}
	group, err := shareData(c.Data, owner, r)
	if err != nil {
		return nil, err
	}
	name := "forgeyard-" + strings.ToLower(rand.Text())
	dir := m.containers.folder(name)
	inside := supervisor.Contained{Argv: c.Argv, SignalMain: c.SignalMain}
	if len(inside.Argv) == 0 {
		inside.Argv = slices.Concat(facts.Config.Entrypoint, facts.Config.Cmd)
	}
	if len(inside.Argv) == 0 {
		return nil, errors.New("the image has neither ENTRYPOINT nor CMD; add run to service.yaml")
	}
	spec := container.Spec{
		Name: name, Labels: map[string]string{ownerLabel: m.dir, "forgeyard.environment": c.Env["FORGEYARD_ENVIRONMENT"]},
		Image: facts.ID, Loaded: true, NoHealthcheck: true, Entrypoint: first.argv[0], Args: first.argv[1:], Groups: []int{group},
		Interactive: c.Attached != nil, Terminal: c.Attached != nil && c.Attached.Terminal != nil,
		Mounts: []container.Mount{
			{Source: first.dir, Target: insideLauncher, ReadOnly: true, Shared: true},
			{Source: dir, Target: supervisor.ContainedDir, ReadOnly: true, Shared: true},
			{Source: c.Data, Target: insideData, Shared: true},
		},
	}
	// The image's libraries are for its own programs, and not for the first process.
	if i := slices.IndexFunc(facts.Config.Env, func(v string) bool { return strings.HasPrefix(v, "LD_PRELOAD=") }); i >= 0 {
		spec.Env, inside.Env = []string{"LD_PRELOAD="}, append(inside.Env, facts.Config.Env[i])
	}
	for name, value := range c.Env {
		inside.Env = append(inside.Env, name+"="+value)
	}
	if inside.Env = append(inside.Env, "FORGEYARD_DATA="+insideData); c.ImagePort != 0 {
		inside.Env = append(inside.Env, "PORT="+strconv.Itoa(c.ImagePort))
	}
	if c.Publish != 0 {
		spec.Publish = []container.Port{{Outside: c.Publish, Inside: cmp.Or(c.ImagePort, c.Publish)}}
	}
	text, _ := json.Marshal(inside) // only strings
	lifeline, file := filepath.Join(dir, supervisor.LifelineFile), filepath.Join(dir, supervisor.ContainedFile)
	err = errors.Join(os.MkdirAll(m.containers.folder(), 0o700), os.Mkdir(dir, 0o755), os.WriteFile(lifeline, nil, 0o644), os.WriteFile(file, text, 0o644))
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	task.Steps = []supervisor.Step{{Argv: r.RunCommand(spec)}}
	task.Env, task.User, task.Container = os.Environ(), nil, &supervisor.Container{Remove: r.RemoveCommand(name), Lifeline: lifeline}
	return func(result error) {
		var exit process.ExitError
		if exited := errors.As(result, &exit); ctx.Err() != nil || result != nil && !exited { // the client may have ended before it could
			if err := r.Remove(name); err != nil {
				m.log.Warn("cannot remove a container", "name", name, "err", err)
			}
		} else if exit.Code == container.RunFailed { // somebody may have pruned the image
			_, _ = m.LoadImage(ctx, *c.Image)
		}
		_ = os.RemoveAll(dir) // the next keeper tries again
	}, nil
}

// shareData lets the environment's group write to its data folder, and returns that group as a container sees it. So the
// image's user may be any, and the folder keeps its owner.
func shareData(data string, owner account, r *container.Runtime) (group int, err error) {
	if group = os.Getegid(); owner.credential != nil {
		group = int(owner.credential.Gid)
	}
	err = errors.Join(os.Chown(data, -1, group), os.Chmod(data, 0o770|fs.ModeSetgid))
	if r.Rootless() {
		group = 0 // a rootless runtime maps the keeper's ids to root
	}
	return group, err
}
