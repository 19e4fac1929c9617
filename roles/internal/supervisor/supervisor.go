// This file implements the supervisor, a small process for each running attempt that is the ancestor of everything the
// attempt starts.
//
// It adopts orphaned descendants, so no process can escape by starting a session or forking twice. It exits only when
// the whole tree has. It kills the tree if the agent orders that or dies, if the lease's deadline passes (even while
// the agent is stopped), or if the tree exceeds a limit.

package supervisor

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"syscall"
	"time"

	runtimeclient "github.com/forgeyard/forgeyard/roles/internal/container/client"
)

// The supervisor's own file descriptors.
const (
	ordersFD  = 3
	reportsFD = 4
)

// Order is a message from the agent to the supervisor, sent as one line of JSON. Exactly one field is set.
type Order struct {
	Begin    *Task          `json:"begin,omitempty"`    // Begin is set in the first Order of each Task.
	Deadline int64          `json:"deadline,omitempty"` // Deadline is when to kill the process tree, in nanoseconds of CLOCK_MONOTONIC.
	Ask      uint64         `json:"ask,omitempty"`      // Ask requests a Report whose field Alive is set, as proof that the supervisor responds.
	Stop     *time.Duration `json:"stop,omitempty"`     // Stop sends SIGTERM now, and SIGKILL after this duration.
	Signal   syscall.Signal `json:"signal,omitempty"`   // a signal to send to the current step's process group
}

// Task describes the steps to run and their limits.
type Task struct {
	Steps    []Step   `json:"steps"`
	Env      []string `json:"env"`
	Dir      string   `json:"dir"`
	Root     string   `json:"root"`  // Root is the directory whose size is limited. It contains Dir.
	Guard    string   `json:"guard"` // Guard is a file to hold a shared lock on, if any.
	Deadline int64    `json:"deadline"`
	Limits   Limits   `json:"limits"`
	// User is the user who runs the steps. It defaults to the supervisor's.
	User *syscall.Credential `json:"user,omitempty"`
	// SignalMain sends SIGTERM only to the step's own process. When that process has exited, all remaining processes are killed.
	SignalMain bool `json:"signal_main,omitempty"`
	// Container is set if the task's only step runs a container.
	Container *Container `json:"container,omitempty"`
	// Attached connects the task's only step to the supervisor's three standard streams. If Terminal is set too, they become the step's terminal.
	Attached bool `json:"attached,omitempty"`
	Terminal bool `json:"terminal,omitempty"`
	// Background runs the steps at a low priority, and makes them the first to be killed for lack of memory. It excludes Again.
	Background bool `json:"background,omitempty"`
	// Outbound, if set, limits where the steps may connect. It excludes Again. A container needs Contained.Confined.
	Outbound *Outbound `json:"outbound,omitempty"`
	// Again marks the supervisor as reusable: it may stay alive for another Task after this one. It may also decline this Task; see End.
	Again bool `json:"again,omitempty"`
}

// Shell is the program that runs a script which has no #! line.
const Shell = "/bin/sh"

// Report is a message from the supervisor to the agent, sent as one line of JSON.
type Report struct {
	Begun bool   `json:"begun,omitempty"` // the first step has been started
	Alive uint64 `json:"alive,omitempty"`
	End   *End   `json:"end,omitempty"` // End is the last report of a task.
}

// End is how a Task ended.
type End struct {
	Code   *int           `json:"code,omitempty"`
	Signal string         `json:"signal,omitempty"`
	Number syscall.Signal `json:"number,omitempty"` // the numeric value of the signal in Signal
	Step   string         `json:"step,omitempty"`   // the step that this result is about
	Err    string         `json:"err,omitempty"`    // the error if a step could not be started
	Limit  string         `json:"limit,omitempty"`  // the resource limit that the task's processes exceeded
	Late   bool           `json:"late,omitempty"`   // the deadline passed
	// Forced reports that processes were still running at the end of the grace period of Order.Stop, and were killed.
	Forced bool `json:"forced,omitempty"`
	// Again reports that the supervisor stays alive for another task. It waits for a new output pipe, and then for the next Begin.
	Again bool `json:"again,omitempty"`
	// Declined means that the supervisor refused the task, because the settings of its own process are no
	// longer the ones it started with. They may have been changed during an earlier task or while it was idle.
	Declined bool `json:"declined,omitempty"`
}

// Supervise is the main function of a supervisor process. executor.Process.Supervisor names the command that calls it.
func Supervise() error {
	// Stay on one thread. PR_SET_PDEATHSIG kills a step when the thread that started it exits, and not only when the process does.
	runtime.LockOSThread()
	if err := becomeSubreaper(); err != nil {
		return err
	}
	// Catch and discard these signals instead of ignoring them, because the steps would inherit an ignored disposition.
	dropped := make(chan os.Signal, 1)
	signal.Notify(dropped, syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGPIPE, syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU)
	syscall.Umask(0o022)

	reports, children := json.NewEncoder(os.NewFile(reportsFD, "reports")), make(chan os.Signal, 1)
	signal.Notify(children, syscall.SIGCHLD)
	// Warm up encoding/json, which inspects each type at its first use. A supervisor that was started ahead of its task has time for that now.
	_ = json.Unmarshal([]byte(`{"begin":{"steps":[{}],"limits":{}}}`), new(Order))
	initial := readSettings()

	in := json.NewDecoder(os.NewFile(ordersFD, "orders"))
	var first Order
	if err := in.Decode(&first); errors.Is(err, io.EOF) {
		return nil // the agent had nothing more to run, or is gone
	} else if err != nil {
		return fmt.Errorf("supervisor: this internal command must be started by an agent: %w", err)
	}
	if first.Begin == nil {
		return errors.New("supervisor: the first message from the agent must be Begin")
	}
	orders := make(chan Order)
	go readOrders(in, orders) // this goroutine stops at the latest when the process exits
	for task, served := first.Begin, 1; task != nil; task, served = nextTask(orders), served+1 {
		s := &supervisor{task: *task, reports: reports, children: children}
		if task.Again && initial.changed() {
			return s.report(Report{End: &End{Declined: true}})
		}
		if err := s.prepare(); err != nil {
			return s.report(Report{End: &End{Err: err.Error()}})
		}
		s.run(orders)
		if s.client != nil && !s.client.removed {
			if err := runtimeclient.Remove(s.client.Remove, s.task.Env); err != nil {
				s.end.Err = err.Error()
			}
		}
		// Decide whether this supervisor may be reused. For now, its process settings only have to be
		// readable. The start of the next task checks that they are unchanged.
		s.end.Again = served < maxTasks && s.release() && initial.readable()
		if err := s.report(Report{End: &s.end}); err != nil || !s.end.Again {
			return err
		}
	}
	return nil
}

// nextTask waits for the agent to send the next task, discarding late messages about the previous one.
// It returns nil when the agent has no more tasks.
func nextTask(orders <-chan Order) *Task {
	if receiveOutput() != nil {
		return nil
	}
	for o := range orders {
		if o.Begin != nil {
			return o.Begin
		}
	}
	return nil
}

// readOrders decodes the agent's messages and sends them on the channel. It closes the channel when the agent is gone.
func readOrders(in *json.Decoder, orders chan<- Order) {
	defer close(orders)
	for {
		var o Order
		if err := in.Decode(&o); err != nil {
			return
		}
		orders <- o
	}
}

// killEvery is how often the kill is repeated while any process of the process tree remains.
const killEvery = 10 * time.Millisecond

type supervisor struct {
	task     Task
	reports  *json.Encoder
	children chan os.Signal // receives SIGCHLD
	guard    *os.File
	watch    *watch
	grace    *time.Timer // fires when it is time to send SIGKILL
	client   *client     // nil without a container

	next     int           // the index of the next step
	named    chan struct{} // closed once the line that announces the current step is written; nil if none is pending
	pid      int           // the pid of the current step's first process; 0 once it has exited
	stopping bool          // the process tree has been sent SIGTERM, and is in its grace period
	dying    bool          // nothing more is started; the tree is being killed
	end      End
}

func (s *supervisor) report(r Report) error {
	err := s.reports.Encode(r)
	if errors.Is(err, syscall.EPIPE) {
		return nil // the agent is gone
	}
	return err
}

func (s *supervisor) prepare() error {
	if s.task.Guard != "" {
		f, err := os.OpenFile(s.task.Guard, os.O_CREATE|os.O_RDONLY, 0o600)
		if err != nil {
			return err
		}
		if err := syscall.Flock(int(f.Fd()), syscall.LOCK_SH|syscall.LOCK_NB); err != nil {
			return fmt.Errorf("lock %s: %w", s.task.Guard, err)
		}
		s.guard = f
	}
	if s.task.Container != nil {
		var err error
		if s.client, err = newClient(s.task.Container); err != nil {
			return err
		}
	}
	if s.task.Outbound != nil {
		if err := s.task.confine(); err != nil {
			return err
		}
	}
	// Look up programs as the job would, using its working directory and PATH.
	for _, kv := range s.task.Env {
		if len(kv) > 5 && kv[:5] == "PATH=" {
			if err := os.Setenv("PATH", kv[5:]); err != nil {
				return err
			}
		}
	}
	return os.Chdir(s.task.Dir)
}

// run supervises the task, and returns once all descendant processes have exited.
func (s *supervisor) run(orders <-chan Order) {
	deadline := time.NewTimer(untilMono(s.task.Deadline))
	defer deadline.Stop()
	s.grace = time.NewTimer(time.Hour)
	s.grace.Stop()
	s.watch = newWatch(s.task.Root, s.task.Limits)
	defer s.watch.stop()
	if s.client != nil {
		s.watch.exempt = s.client.Processes
	}
	s.advance()
	for {
		if childless := s.reap(); (s.dying || s.stopping) && (childless || s.client != nil && s.pid == 0 && onlySharedHelpersLeft()) {
			return
		}
		select {
		case o, ok := <-orders:
			switch {
			case !ok:
				orders = nil
				s.kill("")
			case o.Ask != 0:
				_ = s.report(Report{Alive: o.Ask})
			case o.Signal != 0 && s.pid != 0:
				_ = syscall.Kill(-s.pid, o.Signal) // The process is not reaped yet, so its group id cannot have been reused.
			case o.Deadline != 0:
				deadline.Reset(untilMono(o.Deadline))
			case o.Stop != nil && *o.Stop > 0 && s.pid != 0:
				s.terminate(*o.Stop)
			case o.Stop != nil:
				s.kill("")
			}
		case <-deadline.C:
			s.end.Late = s.end.Late || !s.dying
			s.kill("")
		case <-s.grace.C:
			// The stop does not count as forced if the container runtime's CLI has already exited. Only its helper processes are left to kill.
			s.end.Forced = !s.dying && (s.client == nil || s.pid != 0)
			s.kill("")
		case <-s.named:
			s.named = nil
			s.begin()
		case <-s.children:
		case <-s.watch.due():
			if s.dying {
				killTree(s.client != nil)
				s.watch.again(killEvery)
			} else if broken := s.watch.check(); broken != "" {
				s.kill(broken)
			}
		case broken := <-s.watch.disk:
			s.kill(broken)
		}
	}
}

// terminate asks the process tree to exit, and arranges for it to be killed after the grace period.
func (s *supervisor) terminate(grace time.Duration) {
	switch {
	case s.client != nil && s.client.StopSignal != 0:
		_ = syscall.Kill(s.pid, s.client.StopSignal)
	case s.client == nil && s.task.SignalMain, s.client != nil && s.client.Lifeline != "":
		// The child is not reaped yet, so its pid cannot have been reused.
		_, _ = syscall.Kill(s.pid, syscall.SIGTERM), syscall.Kill(s.pid, syscall.SIGCONT)
	case s.client == nil:
		terminateTree(s.pid)
	case !s.stopping:
		close(s.client.stop)
	}
	s.stopping = true
	s.grace.Reset(grace)
}

// advance starts the task's next step, or begins the shutdown if there is none. It writes the step's heading to the log asynchronously.
// A synchronous write would block if the agent is paused, and the supervisor could then not enforce the task's deadline.
func (s *supervisor) advance() {
	if s.dying {
		return
	}
	if s.next >= len(s.task.Steps) {
		s.dying = true
		s.watch.again(0) // Schedule a scan for leftover processes. Most tasks leave none, so s.run usually returns before the timer fires.
		return
	}
	name := s.task.Steps[s.next].Name
	s.next++
	s.end = End{Step: name}
	if name == "" {
		s.begin()
		return
	}
	written := make(chan struct{})
	s.named = written
	go func() { // this goroutine stops at the latest when the process exits
		defer close(written)
		_, _ = fmt.Fprintf(os.Stdout, "== step %s\n", name)
	}()
}

// begin starts the current step, which s.advance has selected.
func (s *supervisor) begin() {
	if s.dying {
		return
	}
	var input *os.File
	if s.client != nil {
		input = s.client.input
	}
	if s.task.Attached {
		input = os.Stdin
	}
	var err error
	if s.pid, err = startStep(s.task.Steps[s.next-1].Argv, s.task, input); err != nil {
		s.pid, s.end.Err, s.end.Code = 0, err.Error(), startStatus(err)
		s.kill("")
	} else if s.next == 1 {
		_ = s.report(Report{Begun: true})
	}
}

// startStep starts a process; a nil input means /dev/null.
func startStep(argv []string, task Task, input *os.File) (int, error) {
	path, err := exec.LookPath(argv[0])
	if err != nil && !errors.Is(err, exec.ErrDot) { // Accept ErrDot, because a shell honours relative entries of PATH too.
		return 0, fmt.Errorf("start: %w", err)
	}
	if input == nil {
		if input, err = os.Open(os.DevNull); err != nil {
			return 0, fmt.Errorf("start: %w", err)
		}
	}
	defer input.Close()
	attr := &syscall.ProcAttr{Env: task.Env, Files: []uintptr{input.Fd(), os.Stdout.Fd(), os.Stdout.Fd()}, Sys: stepAttributes()}
	attr.Sys.Credential, attr.Sys.Setctty = task.User, task.Terminal
	if task.Attached {
		attr.Files[2] = os.Stderr.Fd()
	}
	pid, err := fork(func() (int, error) {
		if task.Background {
			yieldToOthers()
		}
		pid, err := syscall.ForkExec(path, argv, attr)
		if errors.Is(err, syscall.ENOEXEC) { // a script without #! is run by a shell, as shells do
			return syscall.ForkExec(Shell, append([]string{Shell, path}, argv[1:]...), attr)
		}
		return pid, err
	})
	if errors.Is(err, syscall.ENOENT) {
		err = fmt.Errorf("%w: the interpreter on its #! line is missing, or the line ends in CR LF", err)
	}
	if err != nil {
		return 0, fmt.Errorf("start %s: %w", path, err)
	}
	return pid, nil
}

// reap collects exited children, and reports whether no child is left. Orphans are reparented to this
// process, so having no children means having no descendants.
func (s *supervisor) reap() (childless bool) {
	for {
		var ws syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &ws, syscall.WNOHANG, nil)
		switch {
		case errors.Is(err, syscall.EINTR):
			continue
		case err != nil:
			return true // The error is ECHILD, so no child is left.
		case pid == 0:
			return false
		case pid == s.pid:
			s.ended(ws)
		}
	}
}

// ended records a step's result, and continues with the next step if it succeeded.
func (s *supervisor) ended(ws syscall.WaitStatus) {
	s.pid = 0
	if ws.Signaled() {
		s.end.Signal, s.end.Number = ws.Signal().String(), ws.Signal()
	} else {
		code := ws.ExitStatus()
		s.end.Code = &code
	}
	switch {
	case s.client != nil && !s.dying:
		// Give the runtime's helper processes time to clean up. Killing them now would leave mounts and records behind.
		s.client.removed, s.stopping = ws.Exited() && ws.ExitStatus() < runtimeFailed, true
		s.grace.Reset(cleanupGrace)
	case s.stopping && s.task.SignalMain:
		s.kill("")
	case s.stopping: // Do not kill the remaining processes yet. A shell exits at once on SIGTERM, but its children should still get their grace period.
	case ws.ExitStatus() != 0:
		s.kill("")
	default:
		s.advance()
	}
}

// kill starts killing the whole tree. The parameter limit names the exceeded limit, if that is the reason.
func (s *supervisor) kill(limit string) {
	if !s.dying {
		s.dying, s.end.Limit = true, limit
	}
	if s.pid != 0 {
		_ = syscall.Kill(-s.pid, syscall.SIGKILL) // The process is not reaped yet, so its group id cannot have been reused.
	}
	killTree(s.client != nil)
	s.watch.again(killEvery)
}

// startStatus is a shell's exit status for a command that it could not start.
func startStatus(err error) *int {
	status := 126
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
		status = 127
	}
	return &status
}
