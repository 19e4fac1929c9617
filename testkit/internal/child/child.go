// Package child starts processes that cannot outlive the test binary.
package child

import (
	"os/exec"
	"runtime"
	"syscall"
)

// Start starts cmd, which the kernel kills if the test binary ends. Start replaces cmd.SysProcAttr. The returned channel is
// closed when the process has ended, and cmd.ProcessState then has the result.
func Start(cmd *exec.Cmd) (ended <-chan struct{}, err error) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	started, done := make(chan error), make(chan struct{})
	go func() {
		defer close(done)
		// The signal is sent when the thread that forked ends, and not the process. Without this lock another goroutine
		// could take the thread and end it, as package fleet does whenever one of its processes exits.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := cmd.Start()
		if started <- err; err == nil {
			_ = cmd.Wait() // ProcessState has the result
		}
	}()
	return done, <-started
}
