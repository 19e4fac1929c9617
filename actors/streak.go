// This file counts the consecutive failures of a loop, service or worker, and decides when they need an operator's
// attention.

package actors

import (
	"cmp"
	"time"

	"github.com/forgeyard/forgeyard/cluster/model"
)

const (
	// A loop, service or worker is reported as "keeps failing" after failingCount consecutive failures that span at
	// least failingFor.
	failingCount, failingFor = 5, time.Minute
	// failingLong covers work that runs too rarely to reach failingCount. Such work is reported once it has done nothing but fail for this long.
	failingLong = 30 * time.Minute
	// streakExpiry is the time without a failure after which a service's or loop's count of consecutive failures is reset.
	// The count has to expire, because services and loops are not required to report a success.
	streakExpiry = time.Minute
)

// streak counts failures without a success in between.
type streak struct {
	failures    int
	first, last time.Time
	expiry      time.Duration // how long after the last failure the count is reset; 0 selects the default for a loop, service or worker
}

func (s streak) keepsFailing() bool {
	return s.failures >= failingCount && s.last.Sub(s.first) >= failingFor || s.last.Sub(s.first) >= failingLong
}

// currentStreak returns the actor's streak of consecutive failures, or the zero value if the last failure is too old. For
// a worker actor, the streak does not expire by default, because one try can take a long time. The caller must hold r.mu.
func (r *record) currentStreak(now time.Time) streak {
	if (r.kind != model.KindWorker || r.streak.expiry > 0) && now.Sub(r.streak.last) > cmp.Or(r.streak.expiry, streakExpiry) {
		return streak{}
	}
	return r.streak
}

func (r *record) extendStreak(now time.Time) { r.extendStreakFor(now, 0) }

// extendStreakFor records a failure, and returns the number of consecutive failures. The count is
// reset if the duration "expiry" passes without another failure.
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
