// This file lets a supervisor serve several tasks, because starting this binary takes several times as much CPU time as a short job.
//
// A task must not be able to influence the next one through their supervisor. So the supervisor is reused only if no process of the task
// is left, and no setting that a step inherits has changed. Each task also writes to a pipe of its own.

package supervisor

import (
	"errors"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

const (
	// outputsFD is a socket on which the agent sends the output pipe of each task after the first.
	outputsFD = 5
	// maxTasks is how many tasks one supervisor process may run. It bounds cumulative resource use, such
	// as CPU time that counts towards an inherited limit.
	maxTasks = 1000
)

// release frees the resources of the finished task, and reports whether the supervisor may run another task.
func (s *supervisor) release() bool {
	if !s.task.Again || s.client != nil || s.named != nil || s.stopping || s.end.Late || s.end.Limit != "" {
		return false
	}
	if s.guard != nil && s.guard.Close() != nil {
		return false
	}
	// Point standard output at standard error instead of closing it, so that no other file gets descriptor 1.
	return os.Chdir("/") == nil && unix.Dup2(syscall.Stderr, syscall.Stdout) == nil
}

// receiveOutput receives the next task's pipe from the agent, and makes it standard output. It fails when the agent has no more tasks.
func receiveOutput() error {
	fd, err := receiveDescriptor(outputsFD)
	if err != nil {
		return err
	}
	defer syscall.Close(fd)
	return errors.Join(syscall.SetNonblock(fd, false), unix.Dup2(fd, syscall.Stdout))
}

// receiveDescriptor receives one file descriptor from a Unix socket.
func receiveDescriptor(socket int) (int, error) {
	control := make([]byte, syscall.CmsgSpace(4))
	_, n, _, _, err := syscall.Recvmsg(socket, make([]byte, 1), control, 0)
	for errors.Is(err, syscall.EINTR) {
		_, n, _, _, err = syscall.Recvmsg(socket, make([]byte, 1), control, 0)
	}
	if err != nil {
		return 0, err
	}
	messages, err := syscall.ParseSocketControlMessage(control[:n])
	if err != nil || len(messages) != 1 {
		return 0, errors.New("no file descriptor was sent")
	}
	fds, err := syscall.ParseUnixRights(&messages[0])
	if err != nil {
		return 0, err
	}
	return fds[0], nil
}
