// This file supervises a container through the client of its runtime.
//
// The container's processes may be children of Docker's engine and not of this supervisor, and the runtime keeps records of the container. So the supervisor
// stops the container through its standard input, and removes it before it exits itself.

package supervisor

import (
	"os"
	"syscall"
	"time"
)

// Container describes the container of a Task whose only step is a runtime's client, such as `podman run`.
type Container struct {
	Input  string   `json:"input"`  // Input is written to the standard input of the runtime's CLI, which is then left open.
	Stop   string   `json:"stop"`   // written to the client's standard input to stop the container, instead of sending SIGTERM
	Remove []string `json:"remove"` // kills and removes the container; succeeds if there is none
	// Processes is how many processes in the task's process tree belong to the container runtime. They do not count against the process limit.
	Processes int `json:"processes"`
	// Lifeline is a file that the supervisor keeps locked, so that the container's first process (contain.go) notices if the supervisor
	// dies. If it is set, signals reach the container through the container runtime's client process, and Input and Stop are not used.
	Lifeline string `json:"lifeline,omitempty"`
	// StopSignal is the signal that stops the container, instead of SIGTERM. It is sent to the container
	// runtime's client process, and is used only if Lifeline is set. See Contained.Replace.
	StopSignal syscall.Signal `json:"stop_signal,omitempty"`
}

const (
	// runtimeFailed is the lowest exit status that means that Podman or Docker itself failed. Lower statuses come from the command in the container.
	runtimeFailed = 125
	// cleanupGrace is how long the container runtime's helper processes may keep running after its command-line client has exited.
	cleanupGrace = 2 * time.Second
)

// client is the state of the podman or docker process that runs a Container.
type client struct {
	*Container
	input    *os.File      // the read end of the pipe to the client's standard input
	lifeline *os.File      // locked until this process ends
	stop     chan struct{} // Closing stop makes the supervisor send Container.Stop to the standard input of the runtime's client.
	removed  bool          // removed is true if the container runtime's CLI has exited cleanly, and has removed the container.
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
	// This goroutine keeps the container client's standard input open for as long as the supervisor lives.
	// If the supervisor is killed, the client sees EOF.
	go func() {
		defer w.Close()
		_, _ = w.WriteString(c.Input) // The error is ignored: if the client is gone, its exit status says why.
		<-cl.stop
		_, _ = w.WriteString(c.Stop)
		select {}
	}()
	return cl, nil
}

// HoldsLifeline reports whether a container's supervisor is still alive. It tests for the supervisor's
// lock on file, which is the path in Container.Lifeline.
func HoldsLifeline(file string) bool { return excludes(file, syscall.LOCK_SH) }

// HasFirstProcess reports whether a container's first process is running. It tests for that process's
// lock on file, which must be the container's ContainedFile.
func HasFirstProcess(file string) bool { return excludes(file, syscall.LOCK_EX) }

// excludes reports whether another process holds a lock on the file that conflicts with a flock of the given kind.
func excludes(file string, kind int) bool {
	f, err := os.Open(file)
	if err != nil {
		return false
	}
	defer f.Close()
	if syscall.Flock(int(f.Fd()), kind|syscall.LOCK_NB) != nil {
		return true
	}
	_ = syscall.Flock(int(f.Fd()), syscall.LOCK_UN) // unlock explicitly, because a child that is being forked may hold a copy of the descriptor
	return false
}
