// This file tests whether the supervisor's disk usage scans trigger events in a file watcher that the job runs.

package supervisor

import (
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

func TestDirectorySizeIsMeasuredOnlyNearTheDiskLimit(t *testing.T) {
	opened := func(l Limits, milliseconds int) bool {
		dir := t.TempDir()
		fd, err := unix.InotifyInit()
		require.NoError(t, err)
		defer unix.Close(fd)
		_, err = unix.InotifyAddWatch(fd, dir, unix.IN_OPEN)
		require.NoError(t, err)
		defer newWatch(dir, l).stop()
		for {
			n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, milliseconds)
			if err != unix.EINTR {
				require.NoError(t, err)
				return n > 0
			}
		}
	}
	require.True(t, opened(Limits{Disk: 1 << 20, DiskFree: 1}, 30_000))
	require.False(t, opened(Limits{Disk: 10 << 30, DiskFree: 1}, 1500))
}
