// This file starts workers and measures their CPU time on Linux.

package wasmhost

import (
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// startSelf starts a copy of this program at a low priority. /proc/self/exe refers to the running binary even after an upgrade has replaced its file.
func startSelf(cmd *exec.Cmd) error {
	cmd.Path = "/proc/self/exe"
	// Kill the worker when the daemon dies, because it cannot notice a closed pipe during a call.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return err
	}
	// Errors are ignored, because a sandbox may forbid changing the worker's priority and its OOM score, and neither is essential. Setting the process
	// group's priority covers all its threads.
	if raw, err := unix.Getpriority(unix.PRIO_PROCESS, 0); err == nil {
		_ = unix.Setpriority(unix.PRIO_PGRP, cmd.Process.Pid, 20-raw+niceness) // the system call returns 20 minus the nice value
	}
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", cmd.Process.Pid), []byte("1000"), 0)
	return nil
}

// processorTime reads the process's CPU clock, whose id is made as in clock_getcpuclockid(3).
func processorTime(pid int) (used time.Duration, known bool) {
	var t unix.Timespec
	err := unix.ClockGettime(^int32(pid)<<3|2, &t)
	return time.Duration(t.Nano()), err == nil
}
