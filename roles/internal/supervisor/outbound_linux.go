// This file enforces Outbound. A seccomp filter stops each connect and each addressed sendto until the supervisor has
// judged its destination.
//
// Firewall rules could not do that: a plain process has no network of its own, a rootless keeper may write no rules,
// and a reload of the host's firewall would remove them. If the supervisor dies, all such calls fail.

package supervisor

import (
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

// maxNotedRefusals limits the lines of output about refused destinations, for each task.
const maxNotedRefusals = 20

// filterConnections installs the filter for the calling thread and the programs that it starts, and returns the
// descriptor that receives their calls. The goroutine must be locked to its thread.
func filterConnections() (listener int, err error) {
	const number, architecture, sendtoAddress = 0, 4, 16 + 4*8 // offsets in struct seccomp_data
	native := map[string]uint32{"amd64": unix.AUDIT_ARCH_X86_64, "arm64": unix.AUDIT_ARCH_AARCH64}[runtime.GOARCH]
	load := func(offset uint32) unix.SockFilter {
		return unix.SockFilter{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: offset}
	}
	skip := func(value uint32, ifEqual, otherwise uint8) unix.SockFilter {
		return unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: value, Jt: ifEqual, Jf: otherwise}
	}
	result := func(action uint32) unix.SockFilter { return unix.SockFilter{Code: unix.BPF_RET, K: action} }
	program := []unix.SockFilter{
		// The calls of a 32-bit program have other numbers, and io_uring connects without a call.
		load(architecture), skip(native, 1, 0), result(unix.SECCOMP_RET_KILL_PROCESS),
		load(number), skip(unix.SYS_IO_URING_SETUP, 0, 1), result(unix.SECCOMP_RET_ERRNO | uint32(unix.ENOSYS)),
		skip(unix.SYS_CONNECT, 5, 0), skip(unix.SYS_SENDTO, 0, 5),
		load(sendtoAddress), skip(0, 0, 2), load(sendtoAddress + 4), skip(0, 1, 0),
		result(unix.SECCOMP_RET_USER_NOTIF), result(unix.SECCOMP_RET_ALLOW),
	}
	if err := forbidNewPrivileges(); err != nil {
		return 0, err
	}
	filter := unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]}
	fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER,
		unix.SECCOMP_FILTER_FLAG_NEW_LISTENER, uintptr(unsafe.Pointer(&filter)))
	if errno != 0 {
		return 0, fmt.Errorf("close the command's way out, with seccomp: %w", errno)
	}
	return int(fd), nil
}

// confine enforces the task's Outbound from now on. The goroutines that it starts stop when the process exits.
func (t Task) confine() error {
	g := &gate{Outbound: *t.Outbound, contained: t.Container != nil, out: os.Stdout, noted: map[string]bool{}}
	if t.Attached {
		g.out = os.Stderr
	}
	if !g.contained {
		listener, err := filterConnections()
		if err == nil {
			go g.serve(listener)
		}
		return err
	}
	socket, err := listenIn(filepath.Dir(t.Container.Lifeline))
	if err != nil {
		return fmt.Errorf("close the container's way out: %w", err)
	}
	go func() {
		listener, err := acceptDescriptor(socket)
		if _ = unix.Close(socket); err == nil { // Without a listener, the container's calls fail.
			g.serve(listener)
		}
	}()
	return nil
}

// listenIn opens outboundSocket in a private folder, for whichever user the container has.
func listenIn(dir string) (socket int, err error) {
	folder, err := os.Open(dir)
	if err != nil {
		return 0, err
	}
	defer folder.Close()
	if socket, err = unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0); err != nil {
		return 0, err
	}
	name := fmt.Sprintf("/proc/self/fd/%d/%s", folder.Fd(), outboundSocket) // An address has at most 108 bytes.
	err = unix.Bind(socket, &unix.SockaddrUnix{Name: name})
	return socket, errors.Join(err, os.Chmod(name, 0o666), unix.Listen(socket, 1))
}

func acceptDescriptor(socket int) (int, error) {
	conn, _, err := unix.Accept4(socket, unix.SOCK_CLOEXEC)
	if err != nil {
		return 0, err
	}
	defer unix.Close(conn)
	return receiveDescriptor(conn)
}

// confineContainer runs in a container's first process. It installs the filter, and hands it to the supervisor.
func confineContainer() error {
	socket, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err == nil {
		defer unix.Close(socket)
		err = unix.Connect(socket, &unix.SockaddrUnix{Name: ContainedDir + "/" + outboundSocket})
	}
	if err != nil {
		return fmt.Errorf("close the container's way out: %w", err)
	}
	listener, err := filterConnections()
	if err != nil {
		return err
	}
	defer unix.Close(listener)
	return unix.Sendmsg(socket, []byte{0}, unix.UnixRights(listener), nil, 0)
}

// call is struct seccomp_notif, and verdict is struct seccomp_notif_resp.
type (
	call struct {
		id        uint64
		pid, _    uint32
		number, _ int32
		_         uint64
		arguments [6]uint64
	}
	verdict struct {
		id    uint64
		_     int64
		errno int32
		flags uint32
	}
)

// gate judges the calls of one task.
type gate struct {
	Outbound
	contained bool
	out       io.Writer
	noted     map[string]bool
}

// serve answers calls until no process has the filter.
func (g *gate) serve(listener int) {
	defer unix.Close(listener)
	for {
		waiting := []unix.PollFd{{Fd: int32(listener), Events: unix.POLLIN}}
		if _, err := unix.Poll(waiting, -1); errors.Is(err, unix.EINTR) {
			continue
		} else if err != nil || waiting[0].Revents&unix.POLLIN == 0 {
			return
		}
		var c call
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(listener), unix.SECCOMP_IOCTL_NOTIF_RECV,
			uintptr(unsafe.Pointer(&c))); errno != 0 {
			continue // A signal has interrupted the caller.
		}
		v := verdict{id: c.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
		if refused := g.judge(c); refused != "" {
			v = verdict{id: c.id, errno: -int32(unix.ENETUNREACH)}
			g.note(refused)
		}
		// The error is ignored, because a signal may have interrupted the caller.
		_, _, _ = unix.Syscall(unix.SYS_IOCTL, uintptr(listener), unix.SECCOMP_IOCTL_NOTIF_SEND,
			uintptr(unsafe.Pointer(&v)))
	}
}

// judge describes the destination of a call if it must be refused, and otherwise returns "".
func (g *gate) judge(c call) (refused string) {
	address, length := c.arguments[1], c.arguments[2]
	if c.number == unix.SYS_SENDTO {
		address, length = c.arguments[4], c.arguments[5]
	}
	var raw [unix.SizeofSockaddrInet6]byte
	n := min(len(raw), int(uint32(length)))
	local := []unix.Iovec{{Base: &raw[0]}}
	local[0].SetLen(n)
	remote := []unix.RemoteIovec{{Base: uintptr(address), Len: n}}
	if _, err := unix.ProcessVMReadv(int(c.pid), local, remote, 0); err != nil {
		return fmt.Sprintf("an address that a keeper without root cannot read (%v)", err)
	}
	to, isIP := destinationIn(raw[:n])
	if !isIP || g.allows(to) || g.contained && hasAddress(c.pid, to.Addr()) {
		return ""
	}
	return to.String()
}

// hasAddress reports whether an IPv4 address belongs to the network of a process.
func hasAddress(pid uint32, address netip.Addr) bool {
	routes, _ := os.ReadFile(fmt.Sprintf("/proc/%d/net/fib_trie", pid)) // A process that has exited has no address.
	return strings.Contains(strings.Join(strings.Fields(string(routes)), " "), "-- "+address.String()+" /32 host LOCAL")
}

func (g *gate) note(destination string) {
	if !g.noted[destination] && len(g.noted) < maxNotedRefusals {
		g.noted[destination] = true
		fmt.Fprintf(g.out, "== refused a connection to %s; %s\n", destination, g.Advice)
	}
}
