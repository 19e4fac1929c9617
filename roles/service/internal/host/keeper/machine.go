// What the keeper needs of its machine, apart from files. Package machine is the real one; hosttest simulates one.

package keeper

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Machine runs processes and opens ports. Its methods are called concurrently.
type Machine interface {
	Images
	// Run returns when the command and all its descendants have ended; nil means exit status 0. When ctx ends they
	// get SIGTERM, and SIGKILL after the command's Grace.
	Run(ctx context.Context, c Command) error
	// Listen opens a public port of an environment, or a proxy.Door. A machine whose proxy is another process has that do what h does.
	Listen(environment, address string, h http.Handler) (Port, error)
	// ReservePort returns a free port on 127.0.0.1 for a process to listen on.
	ReservePort() (port int, release func(), err error)
	// Transport returns a new transport to such ports.
	Transport() http.RoundTripper
	// Connect checks that something listens at an address.
	Connect(ctx context.Context, address string) error
	// DiskFree returns the free bytes of the file system that holds dir.
	DiskFree(dir string) (int64, error)
}

// Port is an open public port.
type Port interface {
	// Close frees the address. Open connections go on.
	Close()
	// Drain ends the connections once they are idle, and all of them when ctx ends.
	Drain(ctx context.Context)
}

// Purpose is the key of service.yaml that a command comes from.
type Purpose string

// The purposes.
const (
	Run        Purpose = "run"
	Before     Purpose = "before"
	Activate   Purpose = "activate"
	Deactivate Purpose = "deactivate"
	Check      Purpose = "check"
	Task       Purpose = "task"
	Exec       Purpose = "exec"
)

// Command is a process to run.
type Command struct {
	Purpose Purpose
	Argv    []string
	Env     map[string]string
	Dir     string // the revision's folder
	Data    string // the environment's data folder, which the machine creates
	Output  io.Writer
	Grace   time.Duration
	// Until is when all its processes are killed even if the keeper hangs; zero: never.
	Until      time.Time
	SignalMain bool     // only its own process gets SIGTERM, and the others are killed when that has ended
	Writable   []string // folders below Dir that its user must be able to write to
	Started    func()   // called once the process exists

	Key       string      // names a long-running process, so that the keeper's next binary can adopt it
	Name      string      // of its process or task, such as worker.2; "" if it has none
	Attached  *Attachment // takes the place of Output
	Image     *Image      // it runs in a container of this; without Argv, the image's command does
	ImagePort int         // on which it listens in the container; 0: on $PORT
	Publish   int         // the private port that leads to that one; 0: none

	copy io.Writer // also gets the masked output
}

// Attachment connects a command to a person.
type Attachment struct {
	Input          io.Reader // ends with the command at the latest
	Output, Errors io.Writer
	Terminal       *model.Window // nil: pipes
	Controls       <-chan Control
}

// Control is a signal, such as INT, or a new size of the terminal.
type Control struct {
	Signal string
	Window *model.Window
}

// ExitError is how a command has ended that did not succeed.
type ExitError struct {
	Code   int    // as a shell has it
	Signal string // that ended it
}

func (e ExitError) Error() string {
	if e.Signal != "" {
		return fmt.Sprintf("ended by a signal (%s)", e.Signal)
	}
	return fmt.Sprintf("exit status %d", e.Code)
}
