// Streaks: failures in a row of a loop, a service or a worker, and when they are worth an operator's attention.

package actors

import (
	"cmp"
	"time"
)

const (
	// An entry keeps failing once it has failed failingCount times in a row, over at least failingFor.
	failingCount, failingFor = 5, time.Minute
	// Work that is rarely tried keeps failing once its failures in a row span failingLong.
	failingLong = 30 * time.Minute
	// streakExpiry ends the streak of a service or a loop, which need not report a success.
	streakExpiry = time.Minute
)

// streak counts failures without a success in between.
type streak struct {
	failures    int
	first, last time.Time
	expiry      time.Duration // 0: the usual one of the entry's kind
}

func (s streak) keepsFailing() bool {
	return s.failures >= failingCount && s.last.Sub(s.first) >= failingFor || s.last.Sub(s.first) >= failingLong
}

// currentStreak needs r.mu. A worker's streak does not expire, because one of its attempts may take long.
func (r *record) currentStreak(now time.Time) streak {
	if (r.kind != KindWorker || r.streak.expiry > 0) && now.Sub(r.streak.last) > cmp.Or(r.streak.expiry, streakExpiry) {
		return streak{}
	}
	return r.streak
}

func (r *record) extendStreak(now time.Time) { r.extendStreakFor(now, 0) }

// extendStreakFor returns the failures in a row.
func (r *record) extendStreakFor(now time.Time, expiry time.Duration) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.streak = r.currentStreak(now); r.streak.failures == 0 {
		r.streak.first = now
	}
	r.streak.failures++
	r.streak.last, r.streak.expiry = now, expiry
	return r.streak.failures
}

func (r *record) endStreak() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.streak = streak{}
}
