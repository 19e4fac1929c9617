// Package slowdisk delays the fsyncs of running processes, with strace.
package slowdisk

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/sample"
)

// Delay makes each fsync of the processes take that much longer, until undo is called or the test ends.
func Delay(t testing.TB, by time.Duration, pids ...int) (undo func()) {
	t.Helper()
	if _, err := exec.LookPath("strace"); err != nil || os.Geteuid() != 0 {
		sample.Unavailable(t, "slow disks need strace and root")
	}
	var tracers []*exec.Cmd
	undo = sync.OnceFunc(func() {
		for _, tracer := range tracers {
			_ = tracer.Process.Signal(syscall.SIGTERM) // The error is ignored, because strace may have exited together with the traced process.
			_ = tracer.Wait()
		}
	})
	t.Cleanup(undo)
	for _, pid := range pids {
		tracer := exec.Command("strace", "-qq", "-f", "-o", os.DevNull, "-e", "trace=fsync,fdatasync",
			"-e", fmt.Sprint("inject=fsync,fdatasync:delay_enter=", by.Microseconds()), "-p", fmt.Sprint(pid))
		require.NoError(t, tracer.Start())
		tracers = append(tracers, tracer)
		require.Eventually(t, func() bool {
			status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
			return strings.Contains(string(status), fmt.Sprintf("TracerPid:\t%d\n", tracer.Process.Pid))
		}, time.Minute, 10*time.Millisecond, "strace has not attached")
	}
	return undo
}
