// This file limits the kernel's unsent bytes, so that it does not accept a slow upload faster than it sends it.

package s3http

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// limitUnsent makes a write to the socket block until little data is waiting to be sent. Otherwise megabytes of a slow upload would still be in
// the socket's buffer when the response timeout starts. Bytes in flight are not limited, so a fast link stays fast.
func limitUnsent(_, _ string, c syscall.RawConn) error {
	return c.Control(func(fd uintptr) {
		// Ignore an error, because uploads also work without this option.
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, 2*pieceSize)
	})
}
