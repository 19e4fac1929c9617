// Package symptoms finds what is wrong although quorum and roles are well: jobs that cannot start, channels that
// disagree with their pointers, a store that is missing. It looks only when somebody asks, so an idle fleet pays nothing.
//
// This file: sharing one look among many askers, none of whom waits long for it.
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
	// recheck is the age at which findings are looked for again, so that a fix shows at once.
	recheck = 250 * time.Millisecond
)

// Look finds one kind of symptom, and remembers the result.
type Look struct {
	Find   func(context.Context) []health.Finding
	MaxAge time.Duration // of a result without findings

	mu      sync.Mutex
	found   []health.Finding
	began   time.Time     // the newest look
	running chan struct{} // nil while none runs; at most one does, or a hung share would collect goroutines
}

// Asker runs looks in the background of a daemon.
type Asker struct {
	Ctx context.Context // of the daemon: a look does not end with the request that caused it
	Go  func(func())
}

// Ask returns the looks' findings. A look that takes longer than patience contributes its previous result.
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

// Last never waits. It starts the looks that are older than maxAge, for the next call.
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
		defer func() { // also after a panic, which Go logs
			l.mu.Lock()
			defer l.mu.Unlock()
			l.found, l.running = found, nil
			close(done)
		}()
		found = l.Find(ctx)
	})
}

// await counts patience from the start of the look, so one that hangs delays only its first askers.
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
