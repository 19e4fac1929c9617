// Package client runs one command of podman or docker, and explains its failure. Use package container, which builds
// the commands. This part is separate because the supervisor needs it, and starts before most packages are initialized.
package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// ErrDockerDown says that the client could not reach Docker's engine.
var ErrDockerDown = errors.New("Docker does not answer") //lint:ignore ST1005 Docker is a proper name

// Command describes one invocation of the podman or docker CLI.
type Command struct {
	Argv  []string
	Env   []string  // the environment variables; if nil, those of this process
	Dir   string    // default: the root folder
	Input io.Reader // may be nil
}

// Output runs the command and returns its trimmed output. A returned error includes the last line that the client has printed.
func (c Command) Output(ctx context.Context) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, c.Argv[0], c.Argv[1:]...)
	cmd.Dir, cmd.Env, cmd.Stdin, cmd.Stderr, cmd.WaitDelay = cmp.Or(c.Dir, "/"), c.Env, c.Input, &stderr, time.Second
	out, err := cmd.Output()
	if err == nil {
		return strings.TrimSpace(string(out)), nil
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return "", fmt.Errorf("%s does not answer: %w", filepath.Base(c.Argv[0]), ctx.Err())
	}
	return "", explain(stderr.String(), err)
}

// unreachable lists the messages with which various versions of Docker's client report that they cannot reach the engine.
var unreachable = []string{"connect to the docker", "error during connect"}

func explain(stderr string, exit error) error {
	lines := strings.Split(strings.TrimSpace(stderr), "\n")
	for _, line := range lines {
		if slices.ContainsFunc(unreachable, func(words string) bool { return strings.Contains(strings.ToLower(line), words) }) {
			return fmt.Errorf("%w: %s", ErrDockerDown, line)
		}
	}
	if last := lines[len(lines)-1]; last != "" {
		return errors.New(last)
	}
	return exit
}

const (
	removeTimeout = 30 * time.Second
	removeTries   = 3
	removePause   = 50 * time.Millisecond
)

// Remove runs a command that removes a container, and returns when the container is gone.
//
// Docker refuses while it removes the container itself because of --rm, so Remove waits for that to finish. Podman may
// need a second try after its helpers were killed, because the first only brings its records up to date.
func Remove(argv, env []string) error {
	ctx, cancel := context.WithTimeout(context.Background(), removeTimeout)
	defer cancel()
	for failures, pause := 0, removePause; ; pause = min(2*pause, time.Second) {
		_, err := Command{Argv: argv, Env: env}.Output(ctx)
		if err == nil && remains(ctx, argv, env) {
			err = errors.New("the container's removal is already in progress")
		}
		if err == nil || errors.Is(err, ErrDockerDown) {
			return err
		}
		text := strings.ToLower(err.Error())
		if strings.Contains(text, "no such container") {
			return nil
		}
		if !strings.Contains(text, "already in progress") {
			failures++
		}
		if deadline, _ := ctx.Deadline(); failures == removeTries || time.Until(deadline) < 2*pause {
			return fmt.Errorf("the container cannot be removed: %w", err)
		}
		time.Sleep(pause)
	}
}

// remains reports whether Podman still has a container after the removal command has succeeded.
// With --depend, Podman 4 reports success and leaves the container running if another process removes one of its dependents at the same time.
func remains(ctx context.Context, remove, env []string) bool {
	verb := slices.Index(remove, "rm")
	if verb < 0 || !slices.Contains(remove, "--depend") {
		return false
	}
	_, err := Command{Argv: slices.Concat(remove[:verb], []string{"container", "exists", remove[len(remove)-1]}), Env: env}.Output(ctx)
	return err == nil
}
