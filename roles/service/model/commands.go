// The documents of commands that run once: the starts of tasks, and those of `env exec`.

package model

import (
	"fmt"
	"regexp"
	"time"
)

// CommandState is where a command stands.
type CommandState string

// The states of a command.
const (
	CommandWaiting   CommandState = "waiting"
	CommandRunning   CommandState = "running"
	CommandSucceeded CommandState = "succeeded"
	CommandFailed    CommandState = "failed"
	CommandLost      CommandState = "lost"   // its host has not said how it ended
	CommandMissed    CommandState = "missed" // it never started
)

// Final reports whether a command stays in this state.
func (s CommandState) Final() bool { return s != CommandWaiting && s != CommandRunning }

// Command is one start of a task, or one command of `env exec`.
type Command struct {
	Meta
	ID          string       `json:"id"` // ULID
	Environment string       `json:"environment"`
	Task        string       `json:"task,omitempty"`
	DueAt       *time.Time   `json:"due_at,omitempty"` // absent if a person has asked for it
	Run         []string     `json:"run,omitempty"`    // of `env exec`; only those with env.exec see it
	State       CommandState `json:"state"`
	Host        string       `json:"host,omitempty"`
	Version     string       `json:"version,omitempty"`
	Revision    string       `json:"revision,omitempty"`
	ExitCode    *int         `json:"exit_code,omitempty"` // after a signal, 128 plus the signal's number
	Reason      string       `json:"reason,omitempty"`
	RequestedBy string       `json:"requested_by"`
	RequestedAt time.Time    `json:"requested_at"`
	StartedAt   *time.Time   `json:"started_at,omitempty"`
	LeaseUntil  *time.Time   `json:"lease_until,omitempty"` // by then it has ended, even if its host is silent
	FinishedAt  *time.Time   `json:"finished_at,omitempty"`
	Log         string       `json:"log,omitempty"` // the end of its output; only in the document of one command
	// HostNote is what the caller of a new exec should know about the choice of its host.
	HostNote string `json:"host_note,omitempty"`
}

// CommandList is an environment's commands, newest first.
type CommandList struct {
	Meta
	Commands []Command `json:"commands"`
	Next     string    `json:"next,omitempty"` // give it as "after" for the next page
}

// TaskStatus is a task of the live revision.
type TaskStatus struct {
	Name   string     `json:"name"`
	Cron   string     `json:"cron,omitempty"`
	Zone   string     `json:"zone,omitempty"`
	NextAt *time.Time `json:"next_at,omitempty"`
	Open   *Command   `json:"open,omitempty"` // waits or runs
	Last   *Command   `json:"last,omitempty"` // the newest that has ended
}

// ExecRequest is the body of `env exec`.
type ExecRequest struct {
	Run      []string `json:"run"`
	Host     string   `json:"host,omitempty"`    // "": the home, or the host with the oldest volumes, or any
	Timeout  Duration `json:"timeout,omitempty"` // 0: DefaultCommandTimeout
	Input    bool     `json:"input,omitempty"`   // without it, standard input is empty
	Terminal *Window  `json:"terminal,omitempty"`
	Term     string   `json:"term,omitempty"` // the command's TERM, if it has a terminal; "": xterm
}

var terminalName = regexp.MustCompile(`^[A-Za-z0-9._+-]{0,64}$`)

// Validate says what is wrong with the request. The error begins with the field's path.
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

// MaxCommandData bounds the bytes of one CommandInput, and of one CommandOutput.
const MaxCommandData = 64 << 10

// CommandInput is what its caller sends to a command of `env exec`. Sending the same one again does no harm.
type CommandInput struct {
	Offset int64   `json:"offset,omitempty"` // of Data in the whole input
	Data   []byte  `json:"data,omitempty"`
	Close  bool    `json:"close,omitempty"`  // the input ends after Data
	Signal string  `json:"signal,omitempty"` // INT, TERM, HUP, QUIT, KILL, USR1 or USR2
	Serial int     `json:"serial,omitempty"` // of Signal, counted from 1
	Window *Window `json:"window,omitempty"`
}

// CommandInputResult answers a CommandInput.
type CommandInputResult struct {
	Meta
	Taken bool `json:"taken"` // false: the command has not started or is not reading, so send it again
}

// Chunk is a piece of a command's output.
type Chunk struct {
	Data   []byte `json:"data"`
	Stderr bool   `json:"stderr,omitempty"`
}

// CommandOutput is the next part of the output of a command of `env exec`. Secrets are not masked in it.
type CommandOutput struct {
	Meta
	Chunks  []Chunk `json:"chunks"`
	Next    int64   `json:"next"`              // give it as "after", which also lets the host forget these chunks
	Dropped bool    `json:"dropped,omitempty"` // output is missing before these chunks
	// Relayed says that another daemon holds the host's link. Large amounts of data go faster through that one.
	Relayed bool     `json:"relayed,omitempty"`
	Ended   *Command `json:"ended,omitempty"` // no more output follows
}
