// The nodes' UDP socket is the first that the kernel closes when this process dies.

package daemon

import (
	"net"

	"golang.org/x/sys/unix"
)

// highDescriptor is above what a daemon usually has open, and below the usual limit of 1024.
const highDescriptor = 1000

// closeFirst gives a socket a second, high descriptor, and returns what closes that again.
// Linux releases a dead process's files from the highest descriptor down, and early election waits for this port to
// refuse. Otherwise every PostgreSQL session and HTTP connection is closed before it, which took 20 ms on a busy machine.
// The order is only a matter of speed, so a failure changes nothing.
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
