// This file defines the interface through which an agent runs an attempt.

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
	Dir     string // a new working directory for the steps
	// Root is the directory that holds all files of the attempt, and to which the disk limit applies. Home
	// and Temp are the attempt's home and temporary directories. Each defaults to Dir.
	Root, Home, Temp string
	Guard            string    // an optional lock file, on which a shared lock is held while any process of the task runs
	Life             *Lifeline // shares the task's deadline and progress with the agent; may be nil
	Image            string    // the container image for the steps; used by the Containers executor

	network      string // the name of the network of the task's containers; if empty, the runtime's default network is used
	firstService string // the service container whose network namespace the task's other containers join
}

func (t Task) root() string { return cmp.Or(t.Root, t.Dir) }

// Exit describes how a task finished. All fields are zero if the task was cancelled.
type Exit struct {
	Code   *int   // exit status of the last step that ran; 126 or 127 if it could not start; nil if a signal ended it
	Signal string // the signal that ended it, if one did
	Step   string // the name of the last step that ran
	Limit  string // the resource limit for which the task was killed, if any
	Late   bool   // it was killed because its Lifeline's deadline had passed
	Err    error  // why the task could not be started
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

// These errors are cancellation causes that kill a task without a grace period, because its lease is lost or about to expire.
var (
	ErrDeadline = errors.New("the lease could not be extended in time")
	ErrDropped  = errors.New("this agent no longer holds the lease")
)
