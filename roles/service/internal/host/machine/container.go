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
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/keeper"
)

const (
	ownerLabel = "forgeyard.keeper"
	insideData = "/forgeyard/data"
	// runtimeFailed is the exit status with which a client says that it has started no container.
	runtimeFailed  = 125
	runtimeTimeout = time.Minute
)

// containers is a keeper's use of the container runtime.
type containers struct {
	dir     string   // the keeper's
	command []string // the runtime with its global options; none: podman, or else docker
	runArgs []string

	mu       sync.Mutex
	found    runtime
	launches launcher
}

// runtime is a container runtime that has answered.
type runtime struct {
	argv              []string
	docker, oldPodman bool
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
	ctx, cancel := context.WithTimeout(context.Background(), runtimeTimeout)
	defer cancel()
	names, err := r.ask(ctx, "/", nil, "ps", "--all", "--format", "{{.Names}}", "--filter", "label="+ownerLabel+"="+c.dir)
	for name := range strings.FieldsSeq(names) {
		if !c.supervised(name) {
			err = errors.Join(err, supervisor.RemoveContainer(r.removeCommand(name), os.Environ()))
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
func (c *containers) runtime() (runtime, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.found.argv != nil {
		return c.found, nil
	}
	r := runtime{argv: slices.Clone(c.command)}
	if len(r.argv) == 0 {
		if r.argv = []string{"podman"}; !inPath("podman") && inPath("docker") {
			r.argv[0] = "docker"
		}
	}
	if !inPath(r.argv[0]) {
		return r, fmt.Errorf("this host has no %s; install Podman or Docker, or name one with the keeper's --container-runtime", r.argv[0])
	}
	ctx, cancel := context.WithTimeout(context.Background(), runtimeTimeout)
	defer cancel()
	version, err := r.ask(ctx, "/", nil, "--version")
	if err != nil {
		return r, err
	}
	r.docker, r.oldPodman = strings.HasPrefix(version, "Docker"), strings.Contains(version, "version 3.") // Podman's stand-in for docker writes no capital
	c.found = r
	return r, nil
}

func inPath(program string) bool { _, err := exec.LookPath(program); return err == nil }

func (r runtime) removeCommand(name string) []string {
	if r.docker || r.oldPodman {
		return slices.Concat(r.argv, []string{"rm", "--force", "--volumes", name})
	}
	return slices.Concat(r.argv, []string{"rm", "--force", "--volumes", "--time", "0", name})
}

// contain turns a task into one that runs the command in a container. finish must be called with the task's result.
func (m *Machine) contain(ctx context.Context, c keeper.Command, owner account, task *supervisor.Task) (finish func(error), err error) {
	facts, err := readRecord(recordOf(*c.Image))
	if err != nil {
		if _, err = m.LoadImage(ctx, *c.Image); err == nil {
			facts, err = readRecord(recordOf(*c.Image))
		}
	}
	r, noRuntime := m.containers.runtime()
	first, noLauncher := m.containers.launcher()
	group, notShared := shareData(c.Data, owner, r)
	if err = cmp.Or(err, noRuntime, noLauncher, notShared); err != nil {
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
	args := []string{
		"run", "--rm", "--name", name, "--label", ownerLabel + "=" + m.dir, "--label", "forgeyard.environment=" + c.Env["FORGEYARD_ENVIRONMENT"],
		"--pull", "never", "--no-healthcheck", "--log-driver", "none", // the runtime's copy of the output would be unmasked and unbounded
		"--security-opt", "no-new-privileges", "--cap-drop", "MKNOD", "--group-add", strconv.Itoa(group), "--entrypoint", first.argv[0],
		"--volume", first.dir + ":" + insideLauncher + ":ro,z", "--volume", dir + ":" + supervisor.ContainedDir + ":ro,z", "--volume", c.Data + ":" + insideData + ":z",
	}
	args = append(args, r.streamArgs(c)...)
	// The image's libraries are for its own programs, and not for the first process.
	if i := slices.IndexFunc(facts.Config.Env, func(v string) bool { return strings.HasPrefix(v, "LD_PRELOAD=") }); i >= 0 {
		args, inside.Env = append(args, "--env", "LD_PRELOAD="), append(inside.Env, facts.Config.Env[i])
	}
	for name, value := range c.Env {
		inside.Env = append(inside.Env, name+"="+value)
	}
	if inside.Env = append(inside.Env, "FORGEYARD_DATA="+insideData); c.ImagePort != 0 {
		inside.Env = append(inside.Env, "PORT="+strconv.Itoa(c.ImagePort))
	}
	if c.Publish != 0 {
		args = append(args, "--publish", fmt.Sprintf("127.0.0.1:%d:%d", c.Publish, cmp.Or(c.ImagePort, c.Publish)))
	}
	text, _ := json.Marshal(inside) // only strings
	lifeline, file := filepath.Join(dir, supervisor.LifelineFile), filepath.Join(dir, supervisor.ContainedFile)
	err = errors.Join(os.MkdirAll(m.containers.folder(), 0o700), os.Mkdir(dir, 0o755), os.WriteFile(lifeline, nil, 0o644), os.WriteFile(file, text, 0o644))
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	task.Steps = []supervisor.Step{{Argv: slices.Concat(r.argv, args, m.containers.runArgs, []string{facts.ID}, first.argv[1:])}}
	task.Env, task.User, task.Container = os.Environ(), nil, &supervisor.Container{Remove: r.removeCommand(name), Lifeline: lifeline}
	return func(result error) {
		var exit keeper.ExitError
		if exited := errors.As(result, &exit); ctx.Err() != nil || result != nil && !exited { // the client may have ended before it could
			if err := supervisor.RemoveContainer(r.removeCommand(name), os.Environ()); err != nil {
				m.log.Warn("cannot remove a container", "name", name, "err", err)
			}
		} else if exit.Code == runtimeFailed { // somebody may have pruned the image
			_, _ = m.LoadImage(ctx, *c.Image)
		}
		_ = os.RemoveAll(dir) // the next keeper tries again
	}, nil
}

func (r runtime) streamArgs(c keeper.Command) (args []string) {
	if r.oldPodman {
		args = append(args, "--stop-timeout", "0") // its rm has no --time, and waits as long as this says
	}
	if !r.docker {
		args = append(args, "--http-proxy=false", "--detach-keys=")
	}
	if c.Attached != nil {
		args = append(args, "--interactive")
	}
	if c.Attached != nil && c.Attached.Terminal != nil {
		args = append(args, "--tty")
	}
	return args
}

// shareData lets the environment's group write to its data folder, and returns that group as a container sees it. So the
// image's user may be any, and the folder keeps its owner.
func shareData(data string, owner account, r runtime) (group int, err error) {
	if group = os.Getegid(); owner.credential != nil {
		group = int(owner.credential.Gid)
	}
	err = errors.Join(os.Chown(data, -1, group), os.Chmod(data, 0o770|fs.ModeSetgid))
	if !r.docker && os.Geteuid() != 0 {
		group = 0 // rootless Podman maps the keeper's ids to root
	}
	return group, err
}
