// This file reads and writes the UDP socket on Linux. The system calls never block, so they are made without notifying
// the Go scheduler.

package transport

import (
	"encoding/binary"
	"net"
	"os"
	"strconv"
	"syscall"
	"unsafe"

	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"
)

// quietSocket is a net.UDPConn that saves CPU time by using raw system calls. An ordinary system call wakes the Go runtime's
// sysmon thread, which then polls every 20 µs. At a few packets a second, that polling costs more than handling the packets.
type quietSocket struct {
	*net.UDPConn
	raw syscall.RawConn
	v6  bool // whether it is an IPv6 socket, which may carry IPv4 too

	// These fields are used only by ReadBatch, which QUIC calls from a single goroutine.
	backlog *backlog
	headers [readBatch]mmsghdr
	vectors [readBatch]unix.Iovec
	senders [readBatch]unix.RawSockaddrInet6
}

const readBatch = 8

type mmsghdr struct {
	unix.Msghdr
	length uint32
}

// quiet returns the socket for QUIC to use. It wraps a plain UDP socket, and returns any other one unchanged.
func quiet(conn net.PacketConn, pending *backlog) net.PacketConn {
	udp, ok := conn.(*net.UDPConn)
	if !ok {
		return conn
	}
	raw, err := udp.SyscallConn()
	if err != nil {
		return conn
	}
	family := 0
	if raw.Control(func(fd uintptr) { family, err = unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_DOMAIN) }) != nil || err != nil {
		return conn
	}
	return &quietSocket{UDPConn: udp, raw: raw, v6: family == unix.AF_INET6, backlog: pending}
}

// ReadBatch waits for at least one packet. Each message must have one buffer.
func (s *quietSocket) ReadBatch(messages []ipv4.Message, flags int) (int, error) {
	s.backlog.wait()
	messages = messages[:min(len(messages), readBatch)]
	for i, m := range messages {
		s.headers[i].Msghdr = header(&s.senders[i], unix.SizeofSockaddrInet6, &s.vectors[i], m.Buffers[0], m.OOB)
	}
	var n uintptr
	var errno syscall.Errno
	err := s.raw.Read(func(fd uintptr) bool {
		for errno = unix.EINTR; errno == unix.EINTR; {
			n, _, errno = unix.RawSyscall6(unix.SYS_RECVMMSG, fd, uintptr(unsafe.Pointer(&s.headers[0])), uintptr(len(messages)), uintptr(flags), 0, 0)
		}
		return errno != unix.EAGAIN
	})
	if err != nil {
		return 0, err
	}
	if errno != 0 {
		return 0, &net.OpError{Op: "read", Net: "udp", Source: s.LocalAddr(), Err: os.NewSyscallError("recvmmsg", errno)}
	}
	for i := range int(n) {
		m, h := &messages[i], &s.headers[i]
		m.N, m.NN, m.Flags, m.Addr = int(h.length), int(h.Controllen), int(h.Flags), sender(&s.senders[i])
		s.backlog.add(m.Addr)
	}
	return int(n), nil
}

// WriteMsgUDP is like the method of net.UDPConn. It falls back to that method for an address that has a zone or that
// the socket cannot reach.
func (s *quietSocket) WriteMsgUDP(b, oob []byte, to *net.UDPAddr) (n, oobn int, err error) {
	var name unix.RawSockaddrInet6
	size := uint32(unix.SizeofSockaddrInet6)
	switch {
	case to == nil || to.Zone != "" || to.IP.To16() == nil || to.IP.IsUnspecified() || !s.v6 && to.IP.To4() == nil:
		return s.UDPConn.WriteMsgUDP(b, oob, to)
	case s.v6:
		name.Family, name.Addr = unix.AF_INET6, [16]byte(to.IP.To16())
	default:
		name.Family, size = unix.AF_INET, unix.SizeofSockaddrInet4
		asInet4(&name).Addr = [4]byte(to.IP.To4())
	}
	binary.BigEndian.PutUint16(portOf(&name), uint16(to.Port))
	h := header(&name, size, new(unix.Iovec), b, oob)
	var sent uintptr
	var errno syscall.Errno
	err = s.raw.Write(func(fd uintptr) bool {
		for errno = unix.EINTR; errno == unix.EINTR; {
			sent, _, errno = unix.RawSyscall(unix.SYS_SENDMSG, fd, uintptr(unsafe.Pointer(&h)), 0)
		}
		return errno != unix.EAGAIN
	})
	if err != nil {
		return 0, 0, err
	}
	if errno != 0 {
		return 0, 0, &net.OpError{Op: "write", Net: "udp", Source: s.LocalAddr(), Addr: to, Err: os.NewSyscallError("sendmsg", errno)}
	}
	return int(sent), len(oob), nil
}

func header(name *unix.RawSockaddrInet6, size uint32, vector *unix.Iovec, data, oob []byte) unix.Msghdr {
	vector.Base = unsafe.SliceData(data)
	vector.SetLen(len(data))
	h := unix.Msghdr{Name: (*byte)(unsafe.Pointer(name)), Namelen: size, Iov: vector, Iovlen: 1}
	if len(oob) > 0 {
		h.Control = &oob[0]
		h.SetControllen(len(oob))
	}
	return h
}

// asInet4 reinterprets an IPv6 socket address as an IPv4 one. This is safe because the IPv6 struct is
// larger, and both structs begin with the family and the port.
func asInet4(name *unix.RawSockaddrInet6) *unix.RawSockaddrInet4 {
	return (*unix.RawSockaddrInet4)(unsafe.Pointer(name))
}

func portOf(name *unix.RawSockaddrInet6) []byte { return (*[2]byte)(unsafe.Pointer(&name.Port))[:] }

func sender(name *unix.RawSockaddrInet6) *net.UDPAddr {
	from := &net.UDPAddr{Port: int(binary.BigEndian.Uint16(portOf(name)))}
	if name.Family == unix.AF_INET {
		ip := asInet4(name).Addr
		from.IP = ip[:]
		return from
	}
	ip := name.Addr
	from.IP = ip[:]
	if name.Scope_id != 0 {
		from.Zone = strconv.FormatUint(uint64(name.Scope_id), 10)
	}
	return from
}
