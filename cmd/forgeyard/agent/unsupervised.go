// This file lets a test harness run jobs without supervisors, to save CPU time.

package agent

import (
	"context"
	"errors"
	"io"
	"os/exec"
	"syscall"

	"github.com/forgeyard/forgeyard/roles/runner"
)

// unsupervisedEnv is an environment variable for test harnesses. If it is 1, an agent runs steps as its own children, without a
// supervisor. That saves several milliseconds of CPU per job, which matters when testing thousands of leases on two cores. It
// is safe only for known jobs: without a supervisor, a process that leaves its job's process group cannot be found and stopped.
const unsupervisedEnv = "FORGEYARD_UNSUPERVISED"

func unsupervised(ctx context.Context, t runner.Task, output io.Writer) runner.Exit {
	for _, step := range t.Steps {
		cmd := exec.CommandContext(ctx, step.Argv[0], step.Argv[1:]...)
		cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = t.Dir, runner.Environment(t), output, output
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
		err := cmd.Run()
		var ended *exec.ExitError
		switch {
		case ctx.Err() != nil:
			return runner.Exit{}
		case err != nil && !errors.As(err, &ended):
			return runner.Exit{Err: err}
		case err != nil:
			code := ended.ExitCode()
			return runner.Exit{Code: &code, Step: step.Name}
		}
	}
	code := 0
	return runner.Exit{Code: &code}
}
