// Stalls: a loop or a worker that has been busy for longer than its work should take.

package actors

import "time"

// progress records when a busy entry last made progress, and how long it may go without any. The zero value is an idle entry.
type progress struct {
	since time.Time
	limit time.Duration
}

// stalledFor is 0 unless the limit has passed.
func (p progress) stalledFor(now time.Time) time.Duration {
	if busy := now.Sub(p.since); p.limit > 0 && busy >= p.limit {
		return busy
	}
	return 0
}

// Busy starts a piece of work. The row counts as stalled if neither Progressed nor Idle is called within limit.
func (e Entry) Busy(limit time.Duration) {
	if e.rec != nil {
		e.rec.mu.Lock()
		defer e.rec.mu.Unlock()
		e.rec.progress = progress{since: e.sys.cfg.Now(), limit: limit}
	}
}

// Progressed renews the limit of Busy. Work that may take any time, such as an upload, calls it as it advances.
func (e Entry) Progressed() {
	if e.rec != nil {
		e.rec.mu.Lock()
		defer e.rec.mu.Unlock()
		e.rec.progress.since = e.sys.cfg.Now()
	}
}

// Idle ends the piece of work that Busy has started.
func (e Entry) Idle() { e.Busy(0) }

// Stalled reports whether the limit of Busy has passed.
func (e Entry) Stalled() bool {
	if e.rec == nil {
		return false
	}
	e.rec.mu.Lock()
	defer e.rec.mu.Unlock()
	return e.rec.progress.stalledFor(e.sys.cfg.Now()) > 0
}
