// This file creates the tunnel device that simulates another machine, and connects to it from a container.

package wayout

import (
	"errors"
	"math/rand/v2"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"
)

// hopTimeout is how long a packet may take from a container to the tunnel, or back. It can be short: the
// kernel delivers the packet within microseconds, and poll still reports it if this process is scheduled late.
const hopTimeout = 200 * time.Millisecond

// tunnel is a point-to-point TUN network device. The kernel removes it when its file descriptor is closed, so it cannot outlive this process.
type tunnel struct {
	fd          int
	local, peer netip.Addr
}

// openTunnel creates the tunnel device, with two addresses from a range that is reserved for documentation. They are random, because a machine may have
// several keepers.
func openTunnel() (*tunnel, error) {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	local := netip.AddrFrom4([4]byte{198, 51, 100, byte(2 + 2*rand.N(126))})
	t := &tunnel{fd: fd, local: local, peer: local.Next()}
	if err = t.configure(); err == nil && !t.isRouted() {
		// Without a route into the tunnel, the test packets would leave the machine, for example through a VPN.
		err = errors.New("another route takes precedence over the tunnel")
	}
	if err != nil {
		t.close()
		return nil, err
	}
	return t, nil
}

func (t *tunnel) configure() error {
	request, err := unix.NewIfreq("forgeyard%d")
	if err != nil {
		return err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	if err := unix.IoctlIfreq(t.fd, unix.TUNSETIFF, request); err != nil {
		return err
	}
	control, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(control)
	err = errors.Join(
		request.SetInet4Addr(t.local.AsSlice()), unix.IoctlIfreq(control, unix.SIOCSIFADDR, request),
		request.SetInet4Addr(t.peer.AsSlice()), unix.IoctlIfreq(control, unix.SIOCSIFDSTADDR, request),
	)
	request.SetUint16(unix.IFF_UP | unix.IFF_POINTOPOINT | unix.IFF_NOARP)
	return errors.Join(err, unix.IoctlIfreq(control, unix.SIOCSIFFLAGS, request))
}

// close removes the tunnel. It does nothing if the tunnel is nil.
func (t *tunnel) close() {
	if t != nil {
		_ = unix.Close(t.fd)
	}
}

// isRouted reports whether packets for the peer go into the tunnel.
func (t *tunnel) isRouted() bool { return SourceFor(t.peer) == t.local }

// probe makes one test connection from a process's network namespace to the tunnel. See Checker.probe.
func (t *tunnel) probe(pid int) (seen netip.Addr, answered bool, err error) {
	var socket int
	entered := InNetworkOf(pid, func() {
		socket, err = unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	})
	if err = errors.Join(err, entered); err != nil {
		return seen, false, err
	}
	defer unix.Close(socket)
	if err := unix.Connect(socket, &unix.SockaddrInet4{Addr: t.peer.As4(), Port: probePort}); !errors.Is(err, unix.EINPROGRESS) {
		return seen, false, ignoreRejection(err)
	}
	packet := make([]byte, 1500)
	// Skip packets until the test packet arrives, because the kernel sends IPv6 packets of its own into
	// the tunnel. Give up after 1000, in case unrelated traffic never stops.
	for left := 1000; left > 0 && await(t.fd, unix.POLLIN); left-- {
		n, err := unix.Read(t.fd, packet)
		if err != nil {
			return seen, false, err
		}
		if source, answer := refuse(packet[:n]); answer != nil {
			if _, err := unix.Write(t.fd, answer); err != nil {
				return seen, false, err
			}
			if await(socket, unix.POLLOUT) {
				return source, true, nil
			}
		}
	}
	return seen, false, nil
}

// ignoreRejection returns nil for the errors that connect returns at once when a firewall rejects the connection.
func ignoreRejection(err error) error {
	if errors.Is(err, unix.ECONNREFUSED) || errors.Is(err, unix.EHOSTUNREACH) {
		return nil
	}
	return err
}

// await reports whether a descriptor has an event or an error within hopTimeout.
func await(fd int, event int16) bool {
	for deadline := time.Now().Add(hopTimeout); ; {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: event}}, int(max(time.Until(deadline), 0).Milliseconds()))
		if !errors.Is(err, unix.EINTR) {
			return n > 0
		}
	}
}
