// This file implements the provider that runs an operator's executable.

package provider

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"time"
)

// maxOutput is the number of bytes that are kept from the end of each output stream.
const maxOutput = 2048

type executable struct{ path string }

func (e executable) Stage(ctx context.Context, r Request) error {
	_, err := e.run(ctx, verbStage, r)
	return err
}

func (e executable) Replace(ctx context.Context, r Request) error {
	_, err := e.run(ctx, verbReplace, r)
	return err
}

var observation = regexp.MustCompile(`^(?:running ([0-9a-f]{64})|changing|stopped(?: (.*))?)$`)

func (e executable) Observe(ctx context.Context, r Request) (Observation, error) {
	out, err := e.run(ctx, verbObserve, r)
	if err != nil {
		return Observation{}, err
	}
	line := out[strings.LastIndexByte(out, '\n')+1:]
	match := observation.FindStringSubmatch(line)
	if match == nil {
		return Observation{}, fmt.Errorf(`%s observe printed %.100q instead of "running SHA256", "changing" or "stopped WHY"`, e.path, line)
	}
	state, _, _ := strings.Cut(line, " ")
	return Observation{State: State(state), Image: match[1], Detail: match[2]}, nil
}

func (e executable) run(ctx context.Context, verb string, r Request) (string, error) {
	cmd := exec.CommandContext(ctx, e.path, verb)
	cmd.Env = append(os.Environ(),
		"ROLLING_DEPLOYMENT="+r.Deployment, "ROLLING_NODE_ID="+r.Node.String(), "ROLLING_STEP="+r.Step, "ROLLING_NODE="+r.Name, "ROLLING_HOST="+r.Host,
		fmt.Sprintf("ROLLING_GENERATION=%d", r.Generation), fmt.Sprintf("ROLLING_EPOCH=%d", r.Epoch), "ROLLING_IMAGE="+r.Image, "ROLLING_FILE="+r.File)
	var stdout, stderr tail
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	// Start a process group, so that the script's children can be killed too when the coordinator loses its role.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second
	// A child that keeps the output open, such as an SSH control master, does not fail the call.
	if err := cmd.Run(); err != nil && (cmd.ProcessState == nil || !cmd.ProcessState.Success()) {
		return "", fmt.Errorf("%s %s: %w: %s", e.path, verb, err, strings.Join(strings.Fields(string(stderr)), " "))
	}
	return strings.TrimSpace(string(stdout)), nil
}

// tail is a writer that keeps only the last bytes written.
type tail []byte

func (t *tail) Write(p []byte) (int, error) {
	*t = append(*t, p...)
	*t = (*t)[max(0, len(*t)-maxOutput):]
	return len(p), nil
}
