// This file connects a command of `env exec` to its caller, through pipes or a terminal.

package machine

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// attachment is the keeper's side of a command's standard streams. Its methods do nothing if it is nil.
type attachment struct {
	*process.Attachment
	ours, theirs *os.File // the keeper's end and the command's end of the input pipe or the terminal
	named        bool     // whether the command opens the pipe itself
	copying      sync.WaitGroup
}

// slowCaller is how long the keeper waits for the caller to read a finished command's remaining output.
const slowCaller = 5 * time.Minute

// bulkBytes is how much of a bulk input is passed on at once.
const bulkBytes = 1 << 20

// hasBulkInput reports whether a command's container reads its input from a named pipe.
func hasBulkInput(c process.Command) bool {
	return c.Image != nil && c.Attached != nil && c.Attached.Bulk
}

// openNamedPipe creates a pipe at a path. The reading end keeps what is written until the container has opened its own.
func openNamedPipe(path string) (r, w *os.File, err error) {
	if err := unix.Mkfifo(path, 0o644); err != nil {
		return nil, nil, err
	}
	if r, err = os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0); err != nil {
		return nil, nil, err
	}
	if w, err = os.OpenFile(path, os.O_WRONLY, 0); err != nil {
		return nil, nil, errors.Join(err, r.Close())
	}
	widenPipe(w)
	return r, w, nil
}

// attach opens a command's streams. A named pipe is created at the given path if the command needs one.
func attach(c process.Command, user *syscall.Credential, pipe string) (a *attachment, err error) {
	if c.Attached == nil {
		return nil, nil
	}
	if a = (&attachment{Attachment: c.Attached, named: hasBulkInput(c)}); a.named {
		a.theirs, a.ours, err = openNamedPipe(pipe)
	} else if a.Terminal == nil {
		a.theirs, a.ours, err = os.Pipe()
	} else if a.ours, a.theirs, err = openTerminal(); err == nil {
		a.resize(*a.Terminal)
		a.copying.Go(func() { _, _ = io.Copy(a.Output, a.ours) }) // The copy ends with an error once no process has the terminal open.
	}
	if err != nil {
		return nil, fmt.Errorf("open the command's input: %w", err)
	}
	if user != nil { // give the stream to the command's user, so that the command can open /dev/stdin
		_ = a.theirs.Chown(int(user.Uid), int(user.Gid))
	}
	go func() { // this goroutine stops when the command exits, because Input is closed then
		if a.named { // The wrapper hides ReadFrom, which would use a small buffer.
			_, _ = io.CopyBuffer(struct{ io.Writer }{a.ours}, a.Input, make([]byte, bulkBytes))
		} else {
			_, _ = io.Copy(a.ours, a.Input)
		}
		if a.Terminal == nil {
			_ = a.ours.Close()
		} else {
			_, _ = a.ours.WriteString("\x04") // Ctrl-D signals the end of input on a terminal
		}
	}()
	return a, nil
}

// control calls the function use with a file's descriptor. Unlike Fd, it does not switch the file to blocking mode.
func control(f *os.File, use func(fd int) error) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	var failed error
	err = raw.Control(func(fd uintptr) { failed = use(int(fd)) })
	return errors.Join(err, failed)
}

func (a *attachment) resize(w model.Window) {
	// The error is ignored, because the call fails if the input is a pipe, which has no window size.
	_ = control(a.ours, func(fd int) error {
		return unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Row: w.Rows, Col: w.Columns})
	})
}

// connect sets the standard streams of cmd, a supervisor that has not started yet.
func (a *attachment) connect(cmd *exec.Cmd) {
	if a == nil {
		return
	}
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = a.Output, a.Errors, slowCaller
	if !a.named {
		cmd.Stdin = a.theirs
	}
	if a.Terminal != nil {
		cmd.Stdout, cmd.Stderr = a.theirs, a.theirs
	}
}

// forward relays the caller's signals and window size changes until the `ended` channel is closed.
func (a *attachment) forward(ended <-chan struct{}, send func(supervisor.Order)) {
	if a == nil {
		return
	}
	go func() {
		for {
			select {
			case <-ended:
				return
			case c := <-a.Controls:
				if c.Window != nil {
					a.resize(*c.Window)
				}
				if c.Signal != "" {
					send(supervisor.Order{Signal: unix.SignalNum("SIG" + c.Signal)})
				}
			}
		}
	}()
}

// close closes the connection to the command's input and output, after the remaining output has been copied to the client.
func (a *attachment) close() {
	if a == nil {
		return
	}
	_ = a.theirs.Close()
	_ = a.ours.SetReadDeadline(time.Now().Add(slowCaller))
	a.copying.Wait()
	_ = a.ours.Close()
}
