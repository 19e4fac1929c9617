// Package container is the only code that knows the commands of podman and docker. Agents and hosts share it.
//
// A container runs below a supervisor, which gets the commands that Runtime.RunCommand and Runtime.RemoveCommand build.
// The other methods run their commands themselves.
package container

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/container/client"
)

// askTimeout bounds the commands that do not transfer an image.
const askTimeout = time.Minute

// ErrNotInstalled says that the runtime's program was not found.
var ErrNotInstalled = errors.New("it is not installed")

// Runtime is a Podman or Docker installation that has responded to a first query. It is safe for concurrent use.
type Runtime struct {
	argv    []string // the program and its global options
	runArgs []string
	engine  engine
	loads   *loads
}

// These are the executable names of the supported container runtimes.
const (
	Podman = "podman"
	Docker = "docker"
)

// Installed reports whether a runtime's program is in PATH.
func Installed(program string) bool {
	_, err := exec.LookPath(program)
	return err == nil
}

// Open checks that a container runtime responds, and returns it. The command is podman or docker with its
// global options. runArgs holds the operator's options for the `run` subcommand, which override all others.
func Open(ctx context.Context, command, runArgs []string) (*Runtime, error) {
	if len(command) == 0 {
		return nil, errors.New("no container runtime is configured")
	}
	program, err := exec.LookPath(command[0])
	if err == nil {
		program, err = filepath.Abs(program)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotInstalled, err)
	}
	r := &Runtime{argv: append([]string{program}, command[1:]...), runArgs: runArgs, loads: &loads{}}
	version, err := r.ask(ctx, "--version")
	if err == nil {
		_, err = r.ask(ctx, "ps", "--quiet") // use ps, because docker info succeeds even without an engine
	}
	if err != nil {
		return nil, err
	}
	r.engine = r.examine(ctx, version)
	return r, nil
}

// Docker reports whether the runtime is Docker. Otherwise it is Podman, possibly under the name docker.
func (r *Runtime) Docker() bool { return r.engine.docker }

// Rootless reports whether the engine runs without root. Root in a container is then this process's user.
func (r *Runtime) Rootless() bool { return r.engine.rootless }

// ask runs a quick command of the runtime, and returns its output.
func (r *Runtime) ask(ctx context.Context, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	return r.call(ctx, client.Command{Argv: args})
}

// call runs the container runtime's CLI. It prepends the program and its global options to c.Argv.
func (r *Runtime) call(ctx context.Context, c client.Command) (string, error) {
	verb := c.Argv[0]
	c.Argv = slices.Concat(r.argv, c.Argv)
	out, err := c.Output(ctx)
	if err != nil && !errors.Is(err, client.ErrDockerDown) {
		err = fmt.Errorf("%s %s: %w", filepath.Base(r.argv[0]), verb, err)
	}
	return out, err
}

// RemoveCommand returns the command that kills and removes a container, for a supervisor.
func (r *Runtime) RemoveCommand(name string) []string {
	args := []string{"rm", "--force", "--volumes"}
	if !r.engine.docker && !r.engine.oldPodman {
		args = append(args, "--time", "0", "--depend") // also remove the containers that have joined its network
	}
	return slices.Concat(r.argv, args, []string{name})
}

// Remove kills and removes a container. It succeeds if there is none.
func (r *Runtime) Remove(name string) error { return client.Remove(r.RemoveCommand(name), nil) }

// Names lists the containers that have a label, running or not.
func (r *Runtime) Names(ctx context.Context, label, value string) ([]string, error) {
	names, err := r.ask(ctx, "ps", "--all", "--format", "{{.Names}}", "--filter", "label="+label+"="+value)
	return strings.Fields(names), err
}
