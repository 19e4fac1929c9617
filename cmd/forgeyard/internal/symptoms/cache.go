// Package symptoms finds problems that exist although the quorum and the roles are healthy: jobs that cannot start,
// channels that disagree with their pointers, or a missing store. Checks run only on request, so they cost an idle
// fleet nothing. Concurrent callers share one run, and none waits long for it.
package symptoms

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster/health"
)

const (
	lookTimeout = 10 * time.Second
	// recheck is how long a result with findings is cached. It is short, so that a fix shows at once.
	recheck = 250 * time.Millisecond
)

// Look is a check for one kind of symptom. It caches its result.
type Look struct {
	Find   func(context.Context) []health.Finding
	MaxAge time.Duration // MaxAge is how long a result without findings is cached.

	mu    sync.Mutex
	found []health.Finding
	began time.Time // began is when the latest check started.
	// running is non-nil while a check is in progress. Only one check runs at a time, so goroutines cannot pile up on a hung network file system.
	running chan struct{}
}

// Asker runs checks in the background of a daemon.
type Asker struct {
	Ctx context.Context // Ctx is the daemon's context, because a check outlives the request that started it.
	Go  func(func())
}

// Ask returns the findings of the checks. If a check exceeds the timeout `patience`, its previous result is used.
func (a Asker) Ask(patience time.Duration, looks ...*Look) (found []health.Finding) {
	for _, l := range looks {
		a.refresh(l, func() time.Duration {
			if len(l.found) > 0 {
				return min(recheck, l.MaxAge)
			}
			return l.MaxAge
		})
	}
	for _, l := range looks {
		found = append(found, l.await(patience)...)
	}
	return found
}

// Last returns the cached findings without waiting. Checks whose results are older than maxAge are
// rerun in the background, so that a later call gets fresh findings.
func (a Asker) Last(maxAge time.Duration, looks ...*Look) (found []health.Finding) {
	for _, l := range looks {
		a.refresh(l, func() time.Duration { return maxAge })
		found = append(found, l.await(0)...)
	}
	return found
}

func (a Asker) refresh(l *Look, maxAge func() time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.running != nil || time.Since(l.began) < maxAge() || a.Ctx.Err() != nil {
		return
	}
	done := make(chan struct{})
	l.running, l.began = done, time.Now()
	a.Go(func() {
		ctx, cancel := context.WithTimeout(a.Ctx, lookTimeout)
		defer cancel()
		var found []health.Finding
		defer func() { // This also runs after a panic, which Asker.Go logs.
			l.mu.Lock()
			defer l.mu.Unlock()
			l.found, l.running = found, nil
			close(done)
		}()
		found = l.Find(ctx)
	})
}

// await waits for the running check and returns the findings. The timeout `patience` counts from the
// start of the check, not of this call, so later callers do not wait for a hung check.
func (l *Look) await(patience time.Duration) []health.Finding {
	l.mu.Lock()
	running, left := l.running, patience-time.Since(l.began)
	l.mu.Unlock()
	if running != nil && left > 0 {
		select {
		case <-running:
		case <-time.After(left):
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.found)
}
