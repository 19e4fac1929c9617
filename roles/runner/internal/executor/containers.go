// The container executor: all steps of a task in one container of Podman or Docker.
//
// The runtime's client runs below a supervisor, as a step would. Nothing that a job chooses, but its
// image and variables whose names no shell accepts, reaches the client's arguments, and nothing
// reaches its environment.

package executor

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

const (
	// ownerLabel holds the directory in which a container's Task.Root lies.
	ownerLabel = "forgeyard.work"
	// ownProcesses are those of a container that are not the job's: client, monitor and the script's two.
	ownProcesses = 4
	// threadsPerProcess turns Limits.Processes into the runtime's limit, which counts threads.
	threadsPerProcess = 8
	runtimeTimeout    = time.Minute
)

// Containers runs each task in a container of its Image. A task needs its Root, Home and Temp.
type Containers struct {
	process Process
	runtime []string // the program and its global options
	runArgs []string
	docker  bool
	engine  engine
}

// NewContainers returns an executor, or an error if the runtime does not answer or would ignore a limit of runArgs. runtime is podman or docker
// with global options; runArgs are further options of its run command, and override the executor's own.
func NewContainers(ctx context.Context, p Process, runtime, runArgs []string) (*Containers, error) {
	if len(runtime) == 0 {
		return nil, errors.New("no container runtime is named")
	}
	program, err := exec.LookPath(runtime[0])
	if err == nil {
		program, err = filepath.Abs(program)
	}
	if err != nil {
		return nil, fmt.Errorf("the container runtime cannot be used: %w; make `%s ps` work for this user, or change --container-runtime", err, strings.Join(runtime, " "))
	}
	c := &Containers{process: p, runtime: append([]string{program}, runtime[1:]...), runArgs: runArgs}
	version, err := c.ask(ctx, "--version")
	if err == nil {
		_, err = c.ask(ctx, "ps", "--quiet")
	}
	if err != nil {
		return nil, fmt.Errorf("the container runtime cannot be used: %w; make `%s ps` work for this user, or change --container-runtime", err, strings.Join(runtime, " "))
	}
	c.docker = strings.HasPrefix(version, "Docker") // Podman's stand-in for docker writes no capital
	c.engine = c.examine(ctx, version)
	if err := c.engine.refusal(runArgs); err != nil {
		return nil, err
	}
	return c, nil
}

// Run runs the steps as Process does, and returns when the container is removed.
func (c *Containers) Run(ctx context.Context, t Task, output io.Writer) Exit {
	if !model.ValidImage(t.Image) { // the runtime might take it for an option or a file
		return Exit{Err: fmt.Errorf("%q is not the name of an image", t.Image)}
	}
	progress, err := prepareMounts(t)
	if err != nil {
		return Exit{Err: fmt.Errorf("the container's directories: %w", err)}
	}
	defer progress.Close()
	p := c.process
	p.Limits = p.Limits.WithDefaults()
	name, script := "forgeyard-"+t.Lease, scriptOf(t)
	work := supervisor.Task{
		Steps: []supervisor.Step{{Argv: c.runCommand(t, name, progress.Name(), script)}},
		Env:   append(os.Environ(), "FORGEYARD_LEASE="+t.Lease), Dir: t.Root,
		Container: &supervisor.Container{Input: script.text, Stop: stopLine, Remove: c.removeCommand(name), Processes: ownProcesses},
	}
	s, err := p.start()
	if err != nil {
		return Exit{Err: err}
	}
	x := s.wait(ctx, p, t, work, output, func() {})
	step, began := stepOf(progress, len(t.Steps))
	switch {
	case x.Err != nil:
		x.Code = nil // it is the client's
	case began:
		x.Step = t.Steps[step].Name
	case x.Code != nil && *x.Code != 0:
		x = Exit{Err: fmt.Errorf("no container of the image %s could be started; it must exist and have %s, and the log says more", t.Image, supervisor.Shell)}
	}
	return x
}

// prepareMounts creates the file to which the script writes the number of each step.
func prepareMounts(t Task) (*os.File, error) {
	// Programs that change their user, such as apt, expect this of /tmp. Root stays private.
	if err := os.Chmod(t.Temp, 0o777|fs.ModeSticky); err != nil {
		return nil, err
	}
	return os.OpenFile(filepath.Join(t.Root, "step"), os.O_CREATE|os.O_EXCL|os.O_RDONLY, 0o600)
}

// stepOf returns the index of the last step that began. The job can write to the file, too.
func stepOf(progress io.Reader, steps int) (index int, began bool) {
	text, _ := io.ReadAll(io.LimitReader(progress, 16)) // unreadable counts as not begun
	index, err := strconv.Atoi(string(bytes.TrimSpace(text)))
	return index, err == nil && index >= 0 && index < steps
}

// confined returns the start of the run command of every container of a task.
func (c *Containers) confined(t Task, name string) []string {
	args := []string{
		"run", "--rm", "--name", name, "--label", ownerLabel + "=" + filepath.Dir(t.Root),
		"--log-driver", "none", // the runtime's copy of the output would be unmasked and unbounded
		"--security-opt", "no-new-privileges", "--cap-drop", "MKNOD",
	}
	if !slices.Contains(c.engine.unenforced, pids) {
		args = append(args, "--pids-limit", strconv.Itoa(threadsPerProcess*(c.process.Limits.WithDefaults().Processes+ownProcesses)))
	}
	if c.engine.oldPodman {
		args = append(args, "--stop-timeout", "0") // its rm has no --time, and waits as long as this says
	}
	if !c.docker {
		args = append(args, "--http-proxy=false")
	}
	return args
}

func (c *Containers) runCommand(t Task, name, progress string, s script) []string {
	args := append(c.confined(t, name), "--interactive", "--workdir", insideDir, "--entrypoint", supervisor.Shell)
	// Each is mounted by itself, so that the job cannot replace it with a link. Z is for SELinux.
	for _, mount := range [][2]string{{t.Dir, insideDir}, {t.Home, insideHome}, {t.Temp, insideTemp}, {progress, insideProgress}} {
		args = append(args, "--volume", mount[0]+":"+mount[1]+":Z")
	}
	// What the job writes must belong to the agent's user, who is root in a container of Podman or of rootless Docker.
	switch {
	case c.docker && c.engine.rootless:
		args = append(args, "--user", "0:0")
	case c.docker:
		args = append(args, "--user", fmt.Sprintf("%d:%d", os.Getuid(), os.Getgid()))
	default:
		args = append(args, "--user", "0:0", "--detach-keys=")
	}
	for _, variable := range s.unexported {
		args = append(args, "--env", variable)
	}
	return slices.Concat(c.runtime, args, c.operatorArgs(t), []string{qualified(t.Image), "-c", bootstrap})
}

func (c *Containers) removeCommand(name string) []string {
	args := []string{"rm", "--force", "--volumes"}
	if !c.docker && !c.engine.oldPodman {
		args = append(args, "--time", "0", "--depend") // those that have its network go with it
	}
	return slices.Concat(c.runtime, args, []string{name})
}

// RemoveAll removes the containers of all tasks whose Root lay in dir. It is for those whose supervisor
// was killed together with its agent.
func (c *Containers) RemoveAll(ctx context.Context, dir string) error {
	ids, err := c.ask(ctx, "ps", "--all", "--quiet", "--filter", "label="+ownerLabel+"="+dir)
	for id := range strings.FieldsSeq(ids) {
		err = errors.Join(err, supervisor.RemoveContainer(c.removeCommand(id), os.Environ()))
	}
	return err
}

// Reclaim gives a tree back to the agent's user. Under rootless Podman a job can give files to
// subordinate users, and the agent cannot remove those.
func (c *Containers) Reclaim(dir string) error {
	if c.docker || os.Getuid() == 0 {
		return nil
	}
	_, err := c.ask(context.Background(), "unshare", "chown", "-hR", "0:0", dir)
	return err
}

// ask runs a command of the runtime and returns its output.
func (c *Containers) ask(ctx context.Context, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, runtimeTimeout)
	defer cancel()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, c.runtime[0], slices.Concat(c.runtime[1:], args)...)
	cmd.Dir, cmd.Stderr, cmd.WaitDelay = "/", &stderr, time.Second
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w: %s", filepath.Base(c.runtime[0]), args[0], err, bytes.TrimSpace(stderr.Bytes()))
	}
	return string(out), nil
}
