//go:build !linux

// This file supports workers on systems other than Linux, where only `deploy build` starts them.

package wasmhost

import (
	"os"
	"os/exec"
	"syscall"
	"time"
)

func startSelf(cmd *exec.Cmd) (err error) {
	if cmd.Path, err = os.Executable(); err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	_ = syscall.Setpriority(syscall.PRIO_PROCESS, cmd.Process.Pid, niceness) // The error is ignored, because the lower priority is not essential.
	return nil
}

// processorTime reports that a process's CPU time is unknown on this system, so deadlines count elapsed time instead.
func processorTime(int) (used time.Duration, known bool) { return 0, false }
