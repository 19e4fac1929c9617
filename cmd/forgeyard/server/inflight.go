// This file tracks the requests in flight, so that a drain can wait for them.

package server

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/forgeyard/forgeyard/cluster/access"
)

// inFlight holds one channel for each running request; it is closed when the request ends.
type inFlight struct {
	mu      sync.Mutex
	running map[chan struct{}]bool
}

// track wraps a route's handler, so that a drain can wait for its requests. Streams are not tracked, because
// they never finish. Neither are cluster administration requests, because the drain would wait for itself.
func (f *inFlight) track(route access.Route, next http.Handler) http.Handler {
	if route.Stream || strings.HasPrefix(route.Pattern, "/v1/cluster/") {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		done := make(chan struct{})
		f.mu.Lock()
		if f.running == nil {
			f.running = map[chan struct{}]bool{}
		}
		f.running[done] = true
		f.mu.Unlock()
		defer func() {
			f.mu.Lock()
			defer f.mu.Unlock()
			delete(f.running, done)
			close(done)
		}()
		next.ServeHTTP(w, r)
	})
}

// AwaitRequests waits for the requests that are running now, not for later ones.
// It returns how many of them had not finished when ctx ended.
func (s *Server) AwaitRequests(ctx context.Context) (unfinished int) {
	s.inFlight.mu.Lock()
	running := slices.Collect(maps.Keys(s.inFlight.running))
	s.inFlight.mu.Unlock()
	for _, done := range running {
		select {
		case <-done:
		case <-ctx.Done():
		}
		select {
		case <-done:
		default:
			unfinished++
		}
	}
	return unfinished
}
