// This file defines Lifeline, which passes an attempt's progress to the agent's heartbeats, and its lease deadline to the executor.

package executor

import (
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/store"
)

// Lifeline passes a job attempt's deadline from the agent to the executor, and the attempt's progress back.
// If the executor does not report progress, the attempt is assumed to be making progress for as long as the
// executor runs. A nil Lifeline has no deadline and reports no progress. Lifeline is safe for concurrent use.
type Lifeline struct {
	mu        sync.Mutex
	work      uint64
	note      string
	deadline  time.Time
	ask       func()
	extend    func(time.Time)
	followers *sync.Map // followers is a set of *Lifeline. The field is a pointer for API compatibility: the Lifeline type must remain comparable with ==.
}

// NewLifeline returns a Lifeline with the given deadline. The zero time means no deadline.
func NewLifeline(deadline time.Time) *Lifeline { return &Lifeline{deadline: deadline} }

// Show increments the progress counter, which tells the daemon that the attempt is not stalled.
func (l *Lifeline) Show() {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.work++
}

// Deadline returns the time by which the attempt must be killed, or the zero time if there is none.
func (l *Lifeline) Deadline() time.Time {
	if l == nil {
		return time.Time{}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.deadline
}

// watch registers callbacks for heartbeats and deadline changes; neither may block. Nil unregisters.
func (l *Lifeline) watch(ask func(), extend func(time.Time)) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ask, l.extend = ask, extend
	if extend != nil && !l.deadline.IsZero() {
		extend(l.deadline)
	}
}

// follower returns a new Lifeline whose deadline tracks l's until stop is called. It is for an attempt that runs more than one supervisor.
func (l *Lifeline) follower() (f *Lifeline, stop func()) {
	if l == nil {
		return nil, func() {}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	f = NewLifeline(l.deadline)
	if l.followers == nil {
		l.followers = &sync.Map{}
	}
	l.followers.Store(f, true)
	return f, func() { l.followers.Delete(f) }
}

// SetNote sets what the attempt is waiting for; "" clears it.
func (l *Lifeline) SetNote(note string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.note = store.Text(note, wire.MaxNote)
}

// Heartbeat returns the task's progress counter and status text for the agent's next heartbeat. It also asks the executor for a new progress report.
func (l *Lifeline) Heartbeat() (work uint64, note string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ask == nil {
		l.work++
	} else {
		l.ask()
	}
	return l.work, l.note
}

// SetDeadline changes the time by which the attempt must be killed.
func (l *Lifeline) SetDeadline(t time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.deadline = t
	if l.followers != nil {
		for f := range l.followers.Range {
			f.(*Lifeline).SetDeadline(t)
		}
	}
	if l.extend != nil {
		l.extend(t)
	}
}

// monoOf converts t to nanoseconds of CLOCK_MONOTONIC, which all processes of the machine share. The zero time becomes
// a deadline that is never reached.
func monoOf(t time.Time) int64 {
	if t.IsZero() {
		return 1<<63 - 1
	}
	return trace.Mono(t)
}
