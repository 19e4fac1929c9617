// This file implements the process executor, which starts an attempt's supervisor and talks to it.

package executor

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/container/client"
	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
)

// Process runs tasks as processes of this machine, each task below a supervisor
// process of its own (package supervisor).
type Process struct {
	// Supervisor is a command that calls Supervise, or whose last argument is SuperviseAtInit.
	Supervisor []string
	// Grace is the time between SIGTERM and SIGKILL; 0 means 5 s. A task whose lease is lost or about to
	// expire is killed immediately, because it must be dead before the lease's deadline.
	Grace  time.Duration
	Limits Limits
}

// KillTimeout is how long a supervisor may take to kill its job's processes. After that, the supervisor itself is killed. The same
// timeout then applies to the search for leftover processes. A supervisor takes this long only if it is blocked in the kernel.
const KillTimeout = 10 * time.Second

// Run executes the steps of t in order below one supervisor, and waits until all their processes have exited. When ctx
// is done, the whole tree gets SIGTERM and, after the grace period, SIGKILL. Processes that outlive the last step are
// killed.
func (p Process) Run(ctx context.Context, t Task, output io.Writer) Exit {
	s, err := p.start()
	if err != nil {
		return Exit{Err: err}
	}
	return s.wait(ctx, p, t, plain(t), output, func() {})
}

// supervised is the agent's handle on a supervisor process, including the pipes and the socket that connect the two.
type supervised struct {
	cmd      *exec.Cmd
	output   *os.File // the current task's output
	outputs  *os.File // outputs is the socket that passes an output pipe to the supervisor for each task after the first.
	reports  *os.File
	decoder  *json.Decoder // decodes the supervisor's reports
	orders   *orders
	writer   sync.WaitGroup // tracks the goroutine that sends commands to the supervisor
	ready    bool           // whether the supervisor has finished its last task and waits for another
	declined bool           // whether the supervisor refused its task without running anything
	ended    chan struct{}  // closed once err is set
	err      error
}

// socketPair returns the agent's end and the supervisor's. Unlike a pipe, a socket cannot be opened through /proc, so a job can forge neither the agent's
// commands nor the supervisor's reports.
func socketPair() (ours, theirs *os.File, err error) {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err != nil {
		return nil, nil, err
	}
	syscall.CloseOnExec(fds[0])
	syscall.CloseOnExec(fds[1])
	_ = syscall.SetNonblock(fds[0], true) // Make the socket non-blocking, so that Close interrupts a read or write. This cannot fail on a new socket.
	return os.NewFile(uintptr(fds[0]), "supervisor"), os.NewFile(uintptr(fds[1]), "agent"), nil
}

// start starts an idle supervisor process, which waits for a task.
func (p Process) start() (_ *supervised, err error) {
	if len(p.Supervisor) == 0 {
		return nil, errors.New("start: no supervisor command is configured")
	}
	var ours, theirs []*os.File
	defer func() { closeAll(theirs...) }() // Close the supervisor's ends of the connections here, because its process has its own copies.
	for _, pair := range []func() (*os.File, *os.File, error){os.Pipe, socketPair, socketPair, socketPair} {
		a, b, err := pair()
		if err != nil {
			closeAll(ours...)
			return nil, fmt.Errorf("start the supervisor: %w", err)
		}
		ours, theirs = append(ours, a), append(theirs, b)
	}
	cmd := exec.Command(p.Supervisor[0], p.Supervisor[1:]...)
	cmd.Dir = "/" // The supervisor changes to the task's directory itself.
	cmd.Env = supervisor.Environment()
	cmd.Stdout, cmd.Stderr = theirs[0], os.Stderr
	cmd.ExtraFiles = theirs[1:] // These become the supervisor's descriptors ordersFD, reportsFD and outputsFD.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		closeAll(ours...)
		return nil, fmt.Errorf("start the supervisor: %w", err)
	}
	s := &supervised{
		cmd: cmd, output: ours[0], orders: newOrders(ours[1]), reports: ours[2], decoder: json.NewDecoder(ours[2]), outputs: ours[3],
		ended: make(chan struct{}),
	}
	s.writer.Go(s.orders.write)
	go func() { // The goroutine exits with the process, and discard waits for it.
		defer close(s.ended)
		s.err = cmd.Wait()
	}()
	return s, nil
}

func closeAll(files ...*os.File) {
	for _, f := range files {
		_ = f.Close()
	}
}

// discard stops an idle supervisor.
func (s *supervised) discard() {
	s.orders.close()
	closeAll(s.outputs)
	_ = s.cmd.Process.Signal(syscall.SIGCONT) // Resume the supervisor, in case a job has suspended it.
	<-s.ended
	s.writer.Wait()
	closeAll(s.output, s.reports)
}

// renewOutput sends the supervisor a new output pipe, because the previous task may have passed the old pipe to a process that outlived it.
func (s *supervised) renewOutput() error {
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	defer w.Close()
	closeAll(s.output)
	s.output = r
	socket, err := s.outputs.SyscallConn()
	if err != nil {
		return err
	}
	var sent error
	err = socket.Control(func(fd uintptr) { sent = syscall.Sendmsg(int(fd), []byte{0}, syscall.UnixRights(int(w.Fd())), nil, 0) })
	return errors.Join(err, sent)
}

// plain converts a task for a supervisor that runs its steps without a container.
func plain(t Task) supervisor.Task {
	steps := make([]supervisor.Step, len(t.Steps))
	for i, step := range t.Steps {
		steps[i] = supervisor.Step{Name: step.Name, Argv: step.Argv}
	}
	return supervisor.Task{Steps: steps, Env: Environment(t), Dir: t.Dir}
}

// wait tells the supervisor to run a task within its limits, and waits for the result. It calls the callback
// once the first step has started. When wait returns, the supervisor has exited, unless s.ready is set.
func (s *supervised) wait(ctx context.Context, p Process, t Task, work supervisor.Task, output io.Writer, begun func()) Exit {
	work.Root, work.Guard, work.Deadline = t.root(), t.Guard, monoOf(t.Life.Deadline())
	work.Limits = supervisor.Limits(p.Limits.WithDefaults())
	s.orders.begin(&work)
	t.Life.watch(s.orders.ask, s.orders.extend)
	defer t.Life.watch(nil, nil)

	var parts sync.WaitGroup
	parts.Go(func() { _, _ = io.Copy(output, s.output) }) // The copy ends when the pipe has no writers, or when it is closed below.
	var end *supervisor.End
	stays, over := make(chan struct{}), make(chan struct{})
	parts.Go(func() {
		if end = s.listen(t.Life, begun); end != nil && end.Again {
			close(stays)
		}
	})
	parts.Go(func() { s.stopOn(ctx, over, p.Grace) })

	var left error
	select {
	case <-stays:
		s.ready = true
	case <-s.ended:
		s.ready = false
		if s.err != nil {
			// The dead supervisor's descendants were reparented, so they can be found only by the lease ID in their environment.
			left = supervisor.KillByLease([]string{t.Lease}, KillTimeout)
			if work.Container != nil {
				left = errors.Join(left, client.Remove(work.Container.Remove, work.Env))
			}
		}
	}
	close(over)
	// Stop reading after a timeout, because a process outside the job may still hold the pipe open.
	late := time.AfterFunc(drainTimeout, func() { closeAll(s.output, s.reports) })
	parts.Wait()
	if s.ready = late.Stop() && s.ready && ctx.Err() == nil && s.renewOutput() == nil; !s.ready {
		s.discard()
	}
	s.declined = end != nil && end.Declined
	if end == nil {
		return Exit{Err: fmt.Errorf("the job's supervisor process exited unexpectedly: %w", errors.Join(s.err, left, errors.New(s.cmd.ProcessState.String())))}
	}
	x := Exit{Code: end.Code, Signal: end.Signal, Step: end.Step, Limit: end.Limit, Late: end.Late}
	if end.Err != "" {
		x.Err = errors.New(end.Err)
	}
	return x
}

// drainTimeout is how long the output of an ended task is still read.
const drainTimeout = time.Second

// listen reads the supervisor's reports until the task finishes. It returns nil if the supervisor exits first.
func (s *supervised) listen(life *Lifeline, begun func()) *supervisor.End {
	for {
		var r supervisor.Report
		if err := s.decoder.Decode(&r); err != nil {
			return nil
		}
		if r.Begun {
			begun()
		}
		if r.Alive != 0 {
			life.Show()
		}
		if r.End != nil {
			return r.End
		}
	}
}

// stopOn waits until ctx is done, and then tells the supervisor to kill the task's processes. It
// returns without doing so if the given channel is closed first.
func (s *supervised) stopOn(ctx context.Context, over <-chan struct{}, grace time.Duration) {
	select {
	case <-over:
		return
	case <-ctx.Done():
	}
	if grace <= 0 {
		grace = 5 * time.Second
	}
	if why := context.Cause(ctx); errors.Is(why, ErrDeadline) || errors.Is(why, ErrDropped) {
		grace = 0 // Kill at once, because the job's next attempt may start as soon as the lease expires.
	}
	s.orders.add(supervisor.Order{Stop: &grace})
	_ = s.cmd.Process.Signal(syscall.SIGCONT) // Resume the supervisor, in case its job has suspended it.
	t := time.NewTimer(grace + KillTimeout)
	defer t.Stop()
	select {
	case <-over:
	case <-t.C:
		_ = s.cmd.Process.Kill()
	}
}

// orders queues the agent's commands to a supervisor. Sending never blocks; only the newest deadline
// and the newest progress request are kept.
type orders struct {
	w    *os.File
	wake chan struct{}

	mu       sync.Mutex
	queue    []supervisor.Order // the pending begin and stop commands
	asked    uint64             // the number of progress requests so far
	asking   bool               // the latest progress request is not sent yet
	deadline int64              // a deadline not yet sent to the supervisor, or 0 if there is none
	closed   bool
}

func newOrders(w *os.File) *orders { return &orders{w: w, wake: make(chan struct{}, 1)} }

func (o *orders) change(f func()) {
	o.mu.Lock()
	f()
	o.mu.Unlock()
	select {
	case o.wake <- struct{}{}:
	default:
	}
}

// begin queues a new task, and discards the previous task's commands that were not sent yet.
func (o *orders) begin(t *supervisor.Task) {
	o.change(func() { o.queue, o.deadline, o.asking = []supervisor.Order{{Begin: t}}, 0, false })
}

func (o *orders) add(one supervisor.Order) { o.change(func() { o.queue = append(o.queue, one) }) }
func (o *orders) ask()                     { o.change(func() { o.asked++; o.asking = true }) }
func (o *orders) extend(to time.Time)      { o.change(func() { o.deadline = monoOf(to) }) }

// close closes the pipe to the supervisor, which unblocks and stops the write method.
func (o *orders) close() {
	o.change(func() { o.closed = true })
	_ = o.w.Close()
}

// write sends the queued commands to the supervisor until o is closed. The supervisor's exit is detected elsewhere.
func (o *orders) write() {
	enc := json.NewEncoder(o.w)
	for range o.wake {
		o.mu.Lock()
		out := o.queue
		o.queue = nil
		if o.deadline != 0 {
			out = append(out, supervisor.Order{Deadline: o.deadline})
		}
		if o.asking {
			out = append(out, supervisor.Order{Ask: o.asked})
		}
		o.deadline, o.asking = 0, false
		closed := o.closed
		o.mu.Unlock()
		if closed {
			return
		}
		for _, one := range out {
			if err := enc.Encode(one); err != nil {
				break
			}
		}
	}
}
