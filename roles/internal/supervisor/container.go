// Supervising a container through the client of its runtime.
//
// The container's processes may belong to an engine and not to this tree, and the runtime keeps records
// of it. So the supervisor stops it through its standard input, and removes it before it exits itself.

package supervisor

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"
)

// Container says that a Task's only step is the client that runs a container.
type Container struct {
	Input  string   `json:"input"`  // written to the client's standard input, which stays open
	Stop   string   `json:"stop"`   // written after Input, in place of SIGTERM
	Remove []string `json:"remove"` // kills and removes the container; succeeds if there is none
	// Processes is how many of the tree are the runtime's, and do not count against the limit.
	Processes int `json:"processes"`
	// Lifeline is a file that the supervisor locks, for a container whose first process is this program (contain.go).
	// That container gets signals through the client, in place of Input and Stop.
	Lifeline string `json:"lifeline,omitempty"`
}

const (
	// runtimeFailed is the lowest exit status with which a client reports a failure of its own.
	runtimeFailed = 125
	// cleanupGrace is how long the runtime's helpers may go on after the client has exited.
	cleanupGrace  = 2 * time.Second
	removeTimeout = 30 * time.Second
	removeTries   = 3
)

// client is the state of a Container's client.
type client struct {
	*Container
	input    *os.File      // the read end
	lifeline *os.File      // locked until this process ends
	stop     chan struct{} // closed to have Stop written
	removed  bool          // the client has exited in good order, and has removed the container
}

func newClient(c *Container) (*client, error) {
	if c.Lifeline != "" {
		f, err := os.Open(c.Lifeline)
		if err != nil {
			return nil, err
		}
		return &client{Container: c, lifeline: f}, syscall.Flock(int(f.Fd()), syscall.LOCK_EX)
	}
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	cl := &client{Container: c, input: r, stop: make(chan struct{})}
	go func() { // ends with the process, and so closes the input also when the supervisor is killed
		defer w.Close()
		_, _ = w.WriteString(c.Input) // if the client is gone, its exit status says why
		<-cl.stop
		_, _ = w.WriteString(c.Stop)
		select {}
	}()
	return cl, nil
}

// HoldsLifeline reports whether the supervisor of a Container with that Lifeline is alive.
func HoldsLifeline(file string) bool {
	f, err := os.Open(file)
	if err != nil {
		return false
	}
	defer f.Close()
	return syscall.Flock(int(f.Fd()), syscall.LOCK_SH|syscall.LOCK_NB) != nil
}

// RemoveContainer runs a Container's Remove command. A runtime whose helpers were killed may need a
// second try, because the first only brings its records up to date.
func RemoveContainer(remove, env []string) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), removeTimeout)
	defer cancel()
	for range removeTries {
		cmd := exec.CommandContext(ctx, remove[0], remove[1:]...)
		cmd.Dir, cmd.Env, cmd.WaitDelay = "/", env, time.Second
		out, failed := cmd.CombinedOutput()
		if failed == nil || strings.Contains(strings.ToLower(string(out)), "no such container") {
			return nil
		}
		err = fmt.Errorf("the container cannot be removed: %w: %s", failed, strings.TrimSpace(string(out)))
	}
	return err
}
