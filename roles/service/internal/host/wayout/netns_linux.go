// This file runs a function in the network namespace of another process.

package wayout

import (
	"os"
	"runtime"
	"strconv"

	"golang.org/x/sys/unix"
)

// InNetworkOf calls f on a thread in the network namespace of a process. Only sockets that f creates itself belong to that namespace.
func InNetworkOf(pid int, f func()) error {
	theirs, err := os.Open("/proc/" + strconv.Itoa(pid) + "/ns/net")
	if err != nil {
		return err
	}
	defer theirs.Close()
	result := make(chan error)
	go func() { // If the thread cannot return to the host's namespace, it stays locked, and exits with this goroutine.
		runtime.LockOSThread()
		ours, err := os.Open("/proc/thread-self/ns/net")
		if err == nil {
			defer ours.Close()
			err = unix.Setns(int(theirs.Fd()), unix.CLONE_NEWNET)
		}
		if err == nil {
			f()
		}
		if err != nil || unix.Setns(int(ours.Fd()), unix.CLONE_NEWNET) == nil {
			runtime.UnlockOSThread()
		}
		result <- err
	}()
	return <-result
}
