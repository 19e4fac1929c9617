// This file makes the kernel close the nodes' UDP socket before other files when this process dies.

package daemon

import (
	"net"

	"golang.org/x/sys/unix"
)

// highDescriptor is a file descriptor number above those that a daemon usually has open, and below the usual limit of 1024.
const highDescriptor = 1000

// closeFirst duplicates a socket's descriptor to a high number, and returns a function that closes the duplicate.
//
// Linux releases a dead process's files from the highest descriptor down, and the other voters start an early election
// only once this port refuses packets. Without the duplicate, every PostgreSQL session and HTTP connection is closed
// first, which took 20 ms on a busy machine. The order affects only speed, so errors are ignored.
func closeFirst(conn net.PacketConn) (release func()) {
	release = func() {}
	udp, ok := conn.(*net.UDPConn)
	if !ok {
		return release
	}
	if raw, err := udp.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) {
			if high, err := unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, highDescriptor); err == nil {
				release = func() { _ = unix.Close(high) }
			}
		})
	}
	return release
}
