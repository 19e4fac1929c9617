// This file keeps idle supervisors, so that an attempt need not wait for a process to start.

package executor

import (
	"context"
	"io"
	"sync"
	"syscall"
	"time"
)

// idleFor is how long extra idle supervisors are kept after the last task. After that, only one remains.
const idleFor = 30 * time.Second

// Prestarted runs tasks like [Process], but reuses supervisor processes, because starting one costs more
// than a short job. A supervisor runs one task at a time. It is discarded if a task changes its process
// settings, such as resource limits. After the first task, at least one idle supervisor is kept.
type Prestarted struct {
	process Process
	fills   sync.WaitGroup // tracks the single goroutine that starts a spare supervisor

	mu      sync.Mutex
	idle    []*supervised // the most recently used is last; any may have ended since
	trim    *time.Timer
	filling bool
	closed  bool
}

// NewPrestarted returns an executor; Close it after the last Run has returned.
func NewPrestarted(p Process) *Prestarted { return &Prestarted{process: p} }

// Run runs a task under an idle supervisor process, and starts a new supervisor if none is idle.
func (p *Prestarted) Run(ctx context.Context, t Task, output io.Writer) Exit {
	s, err := p.take()
	if err != nil {
		return Exit{Err: err}
	}
	work := plain(t)
	work.Again = true
	// Start the spare supervisor only after this task's first step has started, so that the two do not compete for the CPU.
	x := s.wait(ctx, p.process, t, work, output, p.refill)
	declined := s.declined // Read s.declined before returning the supervisor to the idle pool, where another task may take it.
	if s.ready && !p.keep(s) {
		s.discard()
	}
	// The pool of idle supervisors is normally refilled when the job's first step begins. Refill it here too, in case no step began.
	p.refill()
	if declined {
		return p.process.Run(ctx, t, output)
	}
	return x
}

// take returns an idle supervisor, or starts a new one.
func (p *Prestarted) take() (*supervised, error) {
	for s := p.pop(); s != nil; s = p.pop() {
		select {
		case <-s.ended: // The idle supervisor has exited. A job that runs as the same user may have killed it.
			s.discard()
		default:
			_ = s.cmd.Process.Signal(syscall.SIGCONT) // Resume the supervisor, in case a job has suspended it.
			return s, nil
		}
	}
	return p.process.start()
}

func (p *Prestarted) pop() (s *supervised) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if n := len(p.idle); n > 0 {
		s, p.idle = p.idle[n-1], p.idle[:n-1]
	}
	return s
}

// keep adds a supervisor to the idle ones, unless Close was called.
func (p *Prestarted) keep(s *supervised) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.keepLocked(s)
}

func (p *Prestarted) keepLocked(s *supervised) bool {
	if p.closed {
		return false
	}
	p.idle = append(p.idle, s)
	if p.trim == nil {
		p.trim = time.AfterFunc(idleFor, func() { p.shrink(1) })
	}
	p.trim.Reset(idleFor)
	return true
}

// shrink stops idle supervisors until at most n are left.
func (p *Prestarted) shrink(n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.idle) > n {
		p.idle[0].discard()
		p.idle = p.idle[1:]
	}
}

// refill starts a supervisor in the background, unless one is idle or already starting.
func (p *Prestarted) refill() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) == 0 && !p.filling && !p.closed {
		p.filling = true
		p.fills.Go(p.fill)
	}
}

// fill starts a spare supervisor process for the next task. It ignores a failure, because that task will report it.
func (p *Prestarted) fill() {
	s, err := p.process.start()
	// Clear p.filling in the same critical section that adds the supervisor. Otherwise a task could take
	// the supervisor while p.filling is still set, and would start no replacement.
	p.mu.Lock()
	p.filling = false
	unwanted := err == nil && !p.keepLocked(s)
	p.mu.Unlock()
	if unwanted {
		s.discard()
	}
}

// Close stops the idle supervisors.
func (p *Prestarted) Close() {
	p.mu.Lock()
	p.closed = true
	if p.trim != nil {
		p.trim.Stop()
	}
	p.mu.Unlock()
	p.fills.Wait()
	p.shrink(0)
}
