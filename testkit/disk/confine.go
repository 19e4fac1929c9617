// This file contains the code that runs in the process under test. At startup, it arranges for the
// supervising test process to intercept its file operations.

package disk

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

// envSupervised is set in a process that must call Confine.
const envSupervised = "FORGEYARD_DISK_SUPERVISED"

// socketFD is the file descriptor on which the supervised process sends its seccomp listener to the supervisor.
const socketFD = 3

// watched lists the intercepted system calls, which are those through which Go changes files. Opening a file is included because it can create one.
var watched = []uint32{
	unix.SYS_PWRITE64, unix.SYS_WRITE, unix.SYS_FTRUNCATE, unix.SYS_FSYNC, unix.SYS_FDATASYNC,
	unix.SYS_OPENAT, unix.SYS_RENAMEAT, unix.SYS_UNLINKAT, unix.SYS_MKDIRAT,
}

// Supervised reports whether this process was started by Start.
func Supervised() bool { return os.Getenv(envSupervised) != "" }

// Confine installs a seccomp filter that passes this process's file operations to the fault-injecting supervisor.
// It returns once the supervisor is handling them. Programs that this process executes inherit the filter.
func Confine() error {
	program := []unix.SockFilter{{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}} // load the system call number
	for i, nr := range watched {
		program = append(program, unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, Jt: uint8(len(watched) - i), K: nr})
	}
	program = append(program,
		unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
		unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_USER_NOTIF})
	filter := unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("no new privileges: %w", err)
	}
	// These flags keep a signal from restarting a system call while the supervising process is carrying it
	// out. That would happen often, because the Go runtime sends itself many signals.
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_TSYNC | unix.SECCOMP_FILTER_FLAG_TSYNC_ESRCH | unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&filter)))
	if errno != 0 {
		return fmt.Errorf("seccomp filter: %w", errno)
	}
	// The supervising process cannot handle intercepted system calls until it has received the seccomp
	// listener. Sending it does not deadlock, because sendmsg and recvmsg are not intercepted.
	if err := uninterrupted(func() error { return unix.Sendmsg(socketFD, []byte{0}, unix.UnixRights(int(listener)), nil, 0) }); err != nil {
		return fmt.Errorf("hand over the listener: %w", err)
	}
	err := uninterrupted(func() error {
		_, _, _, _, err := unix.Recvmsg(socketFD, make([]byte, 1), nil, 0)
		return err
	})
	if err != nil {
		return fmt.Errorf("wait for the supervisor: %w", err)
	}
	return errors.Join(unix.Close(int(listener)), unix.Close(socketFD))
}

// Become calls Confine, and then replaces this process with the program args[0]. The program needs no
// changes to run confined. Become returns only on failure.
func Become(args []string) error {
	if err := Confine(); err != nil {
		return err
	}
	env := slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, envSupervised+"=") })
	return fmt.Errorf("become %s: %w", args[0], unix.Exec(args[0], args, env))
}
