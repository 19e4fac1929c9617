// Package inherit passes file descriptors and a JSON document across exec, from a process to the binary that replaces it.
package inherit

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// variable is the environment variable that tells the keeper's new binary from which file descriptor to read the inherited state.
const variable = "FORGEYARD_INHERITANCE"

// Copy duplicates the descriptor of a file or socket. Unlike os.File.Fd, it does not switch the file to blocking mode.
func Copy(c syscall.Conn) (fd int, err error) {
	raw, err := c.SyscallConn()
	if err != nil {
		return 0, err
	}
	closed := raw.Control(func(own uintptr) { fd, err = unix.FcntlInt(own, unix.F_DUPFD_CLOEXEC, 3) })
	return fd, errors.Join(closed, err)
}

// Will collects the file descriptors that the keeper's new binary inherits in an upgrade. If adding a
// descriptor fails, the error is deferred: Execute returns the first one.
type Will struct {
	fds []int
	err error
}

// Add makes the next binary inherit c, and returns the descriptor number under which that binary finds it.
func (w *Will) Add(c syscall.Conn) int { return w.keep(Copy(c)) }

// AddFD is like Add, but takes a raw file descriptor.
func (w *Will) AddFD(fd int) int { return w.keep(unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 3)) }

func (w *Will) keep(fd int, err error) int {
	if w.err == nil {
		w.err = err
	}
	if err == nil {
		w.fds = append(w.fds, fd)
	}
	return fd
}

// Close releases the copied descriptors if Execute was not called, or has failed.
func (w *Will) Close() {
	for _, fd := range w.fds {
		_ = syscall.Close(fd)
	}
}

type document[T any] struct {
	FDs    []int `json:"fds"`
	Estate T     `json:"estate"`
}

// Execute replaces this process with the given program, keeping the command-line arguments. The parameter estate is the state to hand over.
// The program receives it, and the numbers of the file descriptors in w, as JSON in an unlinked file in dir. Execute returns only on failure.
func Execute[T any](w *Will, program, dir string, estate T) error {
	text, err := json.Marshal(document[T]{w.fds, estate})
	if err != nil {
		return err
	}
	f, err := os.CreateTemp(dir, ".inheritance")
	if err != nil {
		return err
	}
	defer f.Close()
	memory := w.Add(f)
	_, err = f.WriteAt(text, 0)
	if err = errors.Join(os.Remove(f.Name()), err, w.err); err != nil {
		return err
	}
	syscall.ForkLock.RLock() // Block forks, so that no child process inherits the descriptors.
	defer syscall.ForkLock.RUnlock()
	for _, fd := range w.fds {
		defer syscall.CloseOnExec(fd)
		if _, err := unix.FcntlInt(uintptr(fd), unix.F_SETFD, 0); err != nil {
			return err
		}
	}
	return syscall.Exec(program, os.Args, append(os.Environ(), variable+"="+strconv.Itoa(memory)))
}

// Receive returns the state that was passed to Execute before this process exec'd its current binary.
// It returns nil if the process was not started that way. Call it before starting any child process.
func Receive[T any]() (*T, error) {
	fd, err := strconv.Atoi(os.Getenv(variable))
	if err != nil {
		return nil, nil
	}
	_ = os.Unsetenv(variable) // Unsetenv cannot fail, because the name is valid.
	f := os.NewFile(uintptr(fd), "inheritance")
	defer f.Close()
	var doc document[T]
	text, err := io.ReadAll(f)
	if err == nil {
		err = json.Unmarshal(text, &doc)
	}
	if err != nil {
		return nil, fmt.Errorf("read the state from the keeper's previous binary: %w", err)
	}
	for _, fd := range doc.FDs {
		syscall.CloseOnExec(fd)
	}
	return &doc.Estate, nil
}

// UnixConn takes over the descriptor of a Unix socket.
func UnixConn(fd int) (*net.UnixConn, error) {
	f := os.NewFile(uintptr(fd), "socket")
	defer f.Close()
	conn, err := net.FileConn(f)
	if err != nil {
		return nil, err
	}
	return conn.(*net.UnixConn), nil
}
