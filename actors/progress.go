// This file detects a stalled loop or worker, which is one that has been busy for longer than its work should take.

package actors

import "time"

// progress records when a busy loop or worker last made progress, and how long it may go without any. The zero value
// means that it is idle.
type progress struct {
	since time.Time
	limit time.Duration
}

// stalledFor returns the time since the last progress if that exceeds the limit, and 0 otherwise.
func (p progress) stalledFor(now time.Time) time.Duration {
	if busy := now.Sub(p.since); p.limit > 0 && busy >= p.limit {
		return busy
	}
	return 0
}

// Busy marks the start of a piece of work. The loop or worker is reported as stalled unless Progressed or Idle is
// called within limit.
func (e Entry) Busy(limit time.Duration) {
	if e.rec != nil {
		e.rec.mu.Lock()
		defer e.rec.mu.Unlock()
		e.rec.progress = progress{since: e.sys.cfg.Now(), limit: limit}
	}
}

// Progressed restarts the time limit that was set by Busy. Work of unbounded duration, such as an upload, calls it as
// it advances.
func (e Entry) Progressed() {
	if e.rec != nil {
		e.rec.mu.Lock()
		defer e.rec.mu.Unlock()
		e.rec.progress.since = e.sys.cfg.Now()
	}
}

// Idle marks the end of the work that was started with Busy.
func (e Entry) Idle() { e.Busy(0) }

// Stalled reports whether the time limit that was set by Busy has expired.
func (e Entry) Stalled() bool {
	if e.rec == nil {
		return false
	}
	e.rec.mu.Lock()
	defer e.rec.mu.Unlock()
	return e.rec.progress.stalledFor(e.sys.cfg.Now()) > 0
}
