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
	_ = syscall.Setpriority(syscall.PRIO_PROCESS, cmd.Process.Pid, niceness) // The lower priority is not essential.
	return nil
}

// processorTime is unknown here, so a deadline counts elapsed time.
func processorTime(int) (used time.Duration, known bool) { return 0, false }
