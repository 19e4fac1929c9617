// This file enlarges a pipe on Linux.

package machine

import (
	"os"

	"golang.org/x/sys/unix"
)

// widenPipe lets a pipe hold bulkBytes, unless the user's pipes have reached their limit.
func widenPipe(pipe *os.File) {
	_ = control(pipe, func(fd int) error {
		_, err := unix.FcntlInt(uintptr(fd), unix.F_SETPIPE_SZ, bulkBytes)
		return err
	})
}
