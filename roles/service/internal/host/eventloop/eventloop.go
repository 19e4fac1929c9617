// Package eventloop runs the changes of one environment one after the other, so that its parts need no locks.
//
// Post, Ask, Wake, Go and Context may be called from any goroutine. The other methods belong to the loop's goroutine.
package eventloop

import (
	"context"
	"slices"
	"sync"
	"time"
)

// Loop waits for posted changes and for deadlines.
type Loop struct {
	ctx    context.Context
	end    func()
	events chan func()
	wake   chan struct{}
	work   sync.WaitGroup

	again     bool
	deadlines []time.Time // the times that were passed to Due, sorted; each is removed only when it has arrived
	poll      time.Time   // the earliest pending wake-up time requested with WakeAt
	jobs      int
}

// New returns a loop that ends with ctx.
func New(ctx context.Context) *Loop {
	ctx, end := context.WithCancel(ctx)
	return &Loop{ctx: ctx, end: end, events: make(chan func()), wake: make(chan struct{}, 1)}
}

// Context returns a context that is cancelled when the loop stops.
func (l *Loop) Context() context.Context { return l.ctx }

// End stops the loop, and cancels its context.
func (l *Loop) End() { l.end() }

// Next waits for one posted change, wake-up or deadline, and applies the change. It reports false once the loop has ended.
func (l *Loop) Next() bool {
	var deadline, poll <-chan time.Time
	if len(l.deadlines) > 0 {
		deadline = time.After(time.Until(l.deadlines[0]))
	}
	if !l.poll.IsZero() {
		poll = time.After(time.Until(l.poll))
	}
	select {
	case change := <-l.events:
		change()
	case <-l.wake:
	case <-deadline:
		l.deadlines = l.deadlines[1:]
	case <-poll:
		l.poll = time.Time{}
	case <-l.ctx.Done():
	}
	return l.ctx.Err() == nil
}

// Post runs the function change on the loop's goroutine. It returns false if the loop has stopped.
func (l *Loop) Post(change func()) bool {
	select {
	case l.events <- change:
		return true
	case <-l.ctx.Done():
		return false
	}
}

// Ask calls question() on the loop's goroutine, and returns its result. It returns true if the loop has stopped.
func (l *Loop) Ask(question func() bool) bool {
	answer := make(chan bool, 1)
	return !l.Post(func() { answer <- question() }) || <-answer
}

// Wake makes Next return. It never blocks.
func (l *Loop) Wake() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// Go starts a goroutine that Wait waits for.
func (l *Loop) Go(f func()) { l.work.Go(f) }

// Wait returns when all goroutines and jobs of the loop have ended.
func (l *Loop) Wait() { l.work.Wait() }

// Settle calls pass, and repeats the call for as long as pass requests it through [Loop.Again].
func (l *Loop) Settle(pass func()) {
	for l.again = true; l.again; {
		l.again = false
		pass()
	}
}

// Again makes Loop.Settle run one more iteration. Call it after changing state that the current iteration has already read.
func (l *Loop) Again() { l.again = true }

// Due reports whether t has passed. If not, it schedules the loop to wake up at t, even if other events wake it earlier.
func (l *Loop) Due(t time.Time) bool {
	if !time.Now().Before(t) {
		return true
	}
	if i, found := slices.BinarySearchFunc(l.deadlines, t, time.Time.Compare); !found {
		l.deadlines = slices.Insert(l.deadlines, i, t)
	}
	return false
}

// WakeAt makes Next return no later than t. It is meant for polling, so the caller must call it again after each wake-up.
func (l *Loop) WakeAt(t time.Time) {
	if l.poll.IsZero() || t.Before(l.poll) {
		l.poll = t
	}
}

// Job is slow work that runs outside the event loop. The event loop may read Result once Done is set.
type Job[T any] struct {
	Done   bool
	Result T
	cancel func()
}

// Start starts a background job. It counts towards [Loop.Jobs] until the event loop has received its result.
func Start[T any](l *Loop, work func(context.Context) T) *Job[T] {
	ctx, cancel := context.WithCancel(l.ctx)
	j := &Job[T]{cancel: cancel}
	l.jobs++
	l.Go(func() {
		defer cancel()
		result := work(ctx)
		l.Post(func() { j.Done, j.Result = true, result; l.jobs-- })
	})
	return j
}

// Cancel cancels the job's context. The job may be nil.
func (j *Job[T]) Cancel() {
	if j != nil {
		j.cancel()
	}
}

// Jobs returns the number of background jobs that have not returned yet, including cancelled ones.
func (l *Loop) Jobs() int { return l.jobs }
