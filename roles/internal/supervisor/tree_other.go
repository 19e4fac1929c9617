// This file cleans up processes on systems without a subreaper. It kills a step's process group, and cannot find processes that have left the group.

//go:build !linux

package supervisor

import (
	"errors"
	"os"
	"syscall"
	"time"
)

func forbidNewPrivileges() error { return errors.ErrUnsupported }

func (Task) confine() error { return errors.ErrUnsupported }

func confineContainer() error { return errors.ErrUnsupported }

func becomeSubreaper() error { return nil }

func fork(start func() (int, error)) (int, error) { return start() }

func stepAttributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setsid: true} }

// untilMono returns a practically infinite duration, because the monotonic clocks of two processes
// cannot be compared on this platform. Only the agent enforces the deadline.
func untilMono(int64) time.Duration { return 365 * 24 * time.Hour }

// DeadlineIn is a stub for unsupported operating systems. Its result is a placeholder, which untilMono ignores.
func DeadlineIn(d time.Duration) int64 { return int64(d) }

// settings is empty on these operating systems, where a supervisor cannot detect changes to its own
// process settings. A supervisor is therefore never reused for a second task.
type settings struct{}

func readSettings() settings { return settings{} }

func (settings) readable() bool { return false }

func (settings) changed() bool { return false }

func killTree(bool) {}

func onlySharedHelpersLeft() bool { return false }

func terminateTree(group int) { _ = syscall.Kill(-group, syscall.SIGTERM) }

func descendants(int, int) map[int]bool { return nil }

func KillByLease([]string, time.Duration) error { return nil }

func KillMarked([]string, time.Duration) error { return nil }

func diskUse(info os.FileInfo) (bytes int64, inode uint64, shared bool) { return info.Size(), 0, false }

func DiskFree(dir string) (int64, error) {
	var fs syscall.Statfs_t
	if err := syscall.Statfs(dir, &fs); err != nil {
		return 0, err
	}
	return int64(fs.Bavail) * int64(fs.Bsize), nil
}

func yieldToOthers() {}
