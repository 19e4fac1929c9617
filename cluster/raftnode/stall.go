// This file measures how long an operation has been running, excluding time in which this process was paused.

package raftnode

import (
	"sync/atomic"
	"time"
)

// timer holds the start time of the running operation. It tracks one operation at a time.
type timer struct{ since atomic.Pointer[time.Time] }

func (t *timer) start(now time.Time) { t.since.Store(&now) }

// startIfStopped starts the timer unless it is already running.
func (t *timer) startIfStopped(now time.Time) { t.since.CompareAndSwap(nil, &now) }

func (t *timer) stop() { t.since.Store(nil) }

// elapsed returns how long the current operation has been running, or 0 if there is none.
func (t *timer) elapsed(now time.Time) time.Duration {
	if since := t.since.Load(); since != nil {
		return now.Sub(*since)
	}
	return 0
}

// stall measures how long a timed operation, such as a disk write, has been running. It adds up the intervals between its
// periodic checks, and caps each interval. Without the cap, a paused or CPU-starved process would look like a hung disk.
type stall struct {
	timer     *timer
	operation *time.Time // the start time of the operation last seen; compared by pointer
	last      time.Time
	total     time.Duration
}

// check returns how long the current operation has been running, or 0 if there is none. The time between two calls counts as at most maxStep.
func (s *stall) check(now time.Time, maxStep time.Duration) time.Duration {
	if op := s.timer.since.Load(); op == nil {
		s.operation, s.total = nil, 0
	} else {
		if op != s.operation {
			s.operation, s.last, s.total = op, *op, 0
		}
		s.total += min(now.Sub(s.last), maxStep)
		s.last = now
	}
	return s.total
}
