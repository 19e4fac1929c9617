// This file limits the kernel's unsent bytes, so that it does not accept a slow upload faster than it sends it.

package s3http

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// limitUnsent makes a write return only when little waits to be sent. Otherwise megabytes of a slow upload sit in the
// socket while the wait for the answer has begun. Bytes in flight are not limited, so a fast link stays fast.
func limitUnsent(_, _ string, c syscall.RawConn) error {
	return c.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, 2*pieceSize) // uploads work without it
	})
}
