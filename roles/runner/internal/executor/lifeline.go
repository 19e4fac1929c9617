// This file defines Lifeline, which passes an attempt's progress to the agent's heartbeats, and its lease deadline to the executor.

package executor

import (
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/store"
)

// Lifeline shares an attempt's progress and deadline between the agent and the executor. It is safe for concurrent use.
// If no executor watches it, every heartbeat counts as progress until the executor returns. A nil Lifeline has no
// deadline and counts nothing.
type Lifeline struct {
	mu        sync.Mutex
	work      uint64
	note      string
	deadline  time.Time
	ask       func()
	extend    func(time.Time)
	followers *sync.Map // a set of *Lifeline; it is a pointer so that Lifeline stays comparable, as in earlier Forgeyard versions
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

// follower returns a second Lifeline, for an additional supervisor of the same attempt. It copies this Lifeline's deadline until stop is called.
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

// Heartbeat returns the progress counter and the note to send in a heartbeat. It also asks the executor to report progress again.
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
