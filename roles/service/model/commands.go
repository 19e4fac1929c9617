// This file defines the API types for commands that run once, which are the runs of tasks and of `env exec`.

package model

import (
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// CommandState is the state of a Command.
type CommandState string

// These are the states of a command.
const (
	CommandWaiting   CommandState = "waiting"
	CommandRunning   CommandState = "running"
	CommandSucceeded CommandState = "succeeded"
	CommandFailed    CommandState = "failed"
	CommandLost      CommandState = "lost"   // its host has not reported the result
	CommandMissed    CommandState = "missed" // it never started, or it is a drill that was skipped
)

// Final reports whether this is a terminal state of a command.
func (s CommandState) Final() bool { return s != CommandWaiting && s != CommandRunning }

// Command is one run of a task, or one invocation of `env exec`.
type Command struct {
	Meta
	ID          string       `json:"id"` // a ULID
	Environment string       `json:"environment"`
	Task        string       `json:"task,omitempty"`
	DueAt       *time.Time   `json:"due_at,omitempty"` // the scheduled time; absent if it was requested manually
	Run         []string     `json:"run,omitempty"`    // the arguments of `env exec`; shown only to callers with env.exec
	State       CommandState `json:"state"`
	Host        string       `json:"host,omitempty"`
	Version     string       `json:"version,omitempty"`
	Revision    string       `json:"revision,omitempty"`
	ExitCode    *int         `json:"exit_code,omitempty"` // after a signal, 128 plus the signal's number
	Reason      string       `json:"reason,omitempty"`
	RequestedBy string       `json:"requested_by"`
	RequestedAt time.Time    `json:"requested_at"`
	StartedAt   *time.Time   `json:"started_at,omitempty"`
	LeaseUntil  *time.Time   `json:"lease_until,omitempty"` // the time by which the command will have stopped, even if its host no longer responds
	FinishedAt  *time.Time   `json:"finished_at,omitempty"`
	Log         string       `json:"log,omitempty"` // the tail of its output; omitted in lists
	// HostNote is a remark on how the host for a new `env exec` command was chosen, if the caller should know about
	// that.
	HostNote string `json:"host_note,omitempty"`
	// CancelledBy names who has cancelled the command. If that has ended it, State is failed.
	CancelledBy string `json:"cancelled_by,omitempty"`
}

// WasCancelled reports whether a person has ended the command. That raises no alarm.
func (c Command) WasCancelled() bool { return c.State == CommandFailed && c.CancelledBy != "" }

// Outcome returns the state for people, who tell a cancelled command from one that has failed.
func (c Command) Outcome() string {
	if c.WasCancelled() {
		return "cancelled"
	}
	return string(c.State)
}

// CommandList lists an environment's commands, newest first.
type CommandList struct {
	Meta
	Commands []Command `json:"commands"`
	Next     string    `json:"next,omitempty"` // the value of the "after" parameter for the next page
}

// TaskStatus describes a task, which is a scheduled or on-demand command, of the revision that is currently deployed.
type TaskStatus struct {
	Name   string     `json:"name"`
	Cron   string     `json:"cron,omitempty"`
	Zone   string     `json:"zone,omitempty"`
	NextAt *time.Time `json:"next_at,omitempty"`
	Open   *Command   `json:"open,omitempty"` // the execution of the task that is waiting or running, if any
	Last   *Command   `json:"last,omitempty"` // the most recent execution that has finished
}

// ExecRequest is the request body of `env exec`.
type ExecRequest struct {
	Run []string `json:"run"`
	// Host selects where the command runs. By default that is the host that holds the environment's data (its home), or
	// else the host with the oldest volumes, or else any host.
	Host     string   `json:"host,omitempty"`
	Timeout  Duration `json:"timeout,omitempty"` // defaults to DefaultCommandTimeout
	Input    bool     `json:"input,omitempty"`   // whether the caller sends standard input
	Terminal *Window  `json:"terminal,omitempty"`
	Term     string   `json:"term,omitempty"` // the value of TERM if there is a terminal; defaults to xterm
}

var terminalName = lazyregexp.New(`^[A-Za-z0-9._+-]{0,64}$`)

// Validate returns an error if the request is invalid. The error begins with the field's path.
func (r ExecRequest) Validate() error {
	if len(r.Run) == 0 {
		return checkArguments("run", []string{""})
	}
	if err := checkArguments("run", r.Run); err != nil {
		return err
	}
	if !terminalName.MatchString(r.Term) {
		return fmt.Errorf("term: %.80q is not the name of a terminal, like xterm-256color", r.Term)
	}
	return within("timeout", r.Timeout, 24*time.Hour)
}

// Window is the size of a terminal.
type Window struct {
	Rows    uint16 `json:"rows"`
	Columns uint16 `json:"columns"`
}

// MaxCommandData is the maximum number of data bytes in one CommandInput or CommandOutput.
const MaxCommandData = 64 << 10

// CommandInput is a message from the caller of `env exec` to its command. It is safe to send the same message again.
type CommandInput struct {
	Offset int64   `json:"offset,omitempty"` // the position of Data in the whole input
	Data   []byte  `json:"data,omitempty"`
	Close  bool    `json:"close,omitempty"`  // closes the input after Data
	Signal string  `json:"signal,omitempty"` // INT, TERM, HUP, QUIT, KILL, USR1 or USR2
	Serial int     `json:"serial,omitempty"` // the sequence number of Signal, starting at 1
	Window *Window `json:"window,omitempty"`
}

// CommandInputResult is the response to a CommandInput.
type CommandInputResult struct {
	Meta
	// Taken is false if the command has not started or is not reading. The caller must then send the input again.
	Taken bool `json:"taken"`
}

// Chunk is a piece of a command's output.
type Chunk struct {
	Data   []byte `json:"data"`
	Stderr bool   `json:"stderr,omitempty"`
}

// CommandOutput is the next part of the output of an `env exec` command. Secrets are not masked in it.
type CommandOutput struct {
	Meta
	Chunks []Chunk `json:"chunks"`
	// Next is the value to pass as "after" in the next request. That acknowledges these chunks, so that the host can discard them.
	Next    int64 `json:"next"`
	Dropped bool  `json:"dropped,omitempty"` // whether output was lost before these chunks
	// Relayed reports that the output passed through a second daemon, to which the host is connected. Large transfers
	// are faster if the caller uses that daemon directly.
	Relayed bool     `json:"relayed,omitempty"`
	Ended   *Command `json:"ended,omitempty"` // the final state; set when no more output follows
}
