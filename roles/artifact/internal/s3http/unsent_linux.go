// This file limits how much unsent data the kernel buffers for a socket. The writes of a slow upload
// then proceed only as fast as the data is actually sent.

package s3http

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// limitUnsent limits the unsent data in a socket's buffer (TCP_NOTSENT_LOWAT). Without it, the response timeout could start while
// megabytes of a slow upload are still buffered. It does not limit the bytes in flight, so fast connections are not slowed down.
func limitUnsent(_, _ string, c syscall.RawConn) error {
	return c.Control(func(fd uintptr) {
		// Ignore an error, because uploads also work without this option.
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, 2*pieceSize)
	})
}
