// Executor: how an agent runs one attempt, and the bounded tail of its output.

package executor

import (
	"cmp"
	"context"
	"errors"
	"io"

	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// Task is one attempt as the executor sees it.
type Task struct {
	Lease   string
	Run     string
	Job     string
	Attempt int
	Steps   []model.Step // at least one
	Env     map[string]string
	Dir     string // fresh and its own; the steps start in it
	// Root holds the whole attempt and is subject to the disk limit; Home and Temp are its home and
	// temporary directories. Empty means Dir.
	Root, Home, Temp string
	Guard            string    // a file to hold a shared lock on while anything of the task runs; empty: none
	Life             *Lifeline // may be nil
	Image            string    // what Containers runs the steps in

	network      string // the name of its containers' network; empty: the runtime's default
	firstService string // the container whose network its other containers join
}

func (t Task) root() string { return cmp.Or(t.Root, t.Dir) }

// Exit is how a task ended. All of it is zero when the task was killed on demand.
type Exit struct {
	Code   *int   // exit status of the last step that ran; 126 or 127 if it could not start; nil if a signal ended it
	Signal string // the signal that ended it, if one did
	Step   string // the name of that step
	Limit  string // why the task was killed although nobody asked for it: the limit it broke
	Late   bool   // it was killed because its Lifeline's deadline had passed
	Err    error  // it could not be started
}

// Executor runs tasks. Run returns only when no process of the task is left, and kills them when ctx
// is done. It may be called from many goroutines.
type Executor interface {
	Run(ctx context.Context, t Task, output io.Writer) Exit
}

// ExecutorFunc is an in-process executor: no process is started, so a
// simulated fleet can run tasks in virtual time.
type ExecutorFunc func(ctx context.Context, t Task, output io.Writer) Exit

// Run calls f.
func (f ExecutorFunc) Run(ctx context.Context, t Task, output io.Writer) Exit {
	return f(ctx, t, output)
}

// Cancellation causes after which a task gets no grace period: its lease is lost or about to expire.
var (
	ErrDeadline = errors.New("the lease could not be extended in time")
	ErrDropped  = errors.New("the lease is no longer this agent's")
)
