// This file stops the server. Streams are closed immediately, other requests finish, and idle connections are not waited for.

package server

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"
)

// ErrRequestsCut is wrapped in the error from [Server.Close] if requests were still running at the deadline.
var ErrRequestsCut = errors.New("requests were cut off at the shutdown deadline")

// Close stops accepting connections, and ends all streams at once. Other requests may continue until ctx is
// done or StopTimeout has passed, and are then aborted. Close returns after every serving goroutine has exited.
func (s *Server) Close(ctx context.Context) error {
	requests, cancel := context.WithTimeout(ctx, StopTimeout)
	defer cancel()
	s.stop()
	errs := make([]error, len(s.servers))
	var stopping sync.WaitGroup
	for i, srv := range s.servers {
		stopping.Go(func() { errs[i] = s.shutdown(requests, srv) })
	}
	stopping.Wait()
	s.wait.Wait()
	s.cfg.Ready.Drain() // No readiness check starts after this.
	// Use a new timeout to wait for running readiness checks and metric collections, because a slow request may have used up the first timeout.
	checks, cancel := context.WithTimeout(ctx, StopTimeout)
	defer cancel()
	return errors.Join(append(errs, s.cfg.Ready.settle(checks), s.metrics.settle(checks))...)
}

// shutdown waits for running requests, but not for open connections, because net/http would give each HTTP/2 client a whole second to close its connection.
func (s *Server) shutdown(ctx context.Context, srv *http.Server) error {
	served, cancel := context.WithCancel(ctx)
	defer cancel()
	var waiting sync.WaitGroup
	defer waiting.Wait()
	waiting.Go(func() {
		select {
		case <-s.active.ended():
		case <-served.Done():
			return
		}
		select {
		case <-time.After(LastBytes):
			cancel()
		case <-served.Done():
		}
	})
	defer cancel()
	if err := srv.Shutdown(served); err != nil {
		if ctx.Err() == nil {
			return srv.Close()
		}
		return errors.Join(fmt.Errorf("%w: %w", ErrRequestsCut, err), srv.Close())
	}
	return nil
}

// active counts the requests that are being served.
type active struct {
	mu   sync.Mutex
	n    int
	none chan struct{} // closed when n falls to zero; nil while nobody waits for that
}

func (a *active) begin() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.n++
}

func (a *active) end() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.n--; a.n == 0 && a.none != nil {
		close(a.none)
		a.none = nil
	}
}

// ended returns a channel that is closed when no request is being served.
func (a *active) ended() <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.none == nil {
		a.none = make(chan struct{})
	}
	none := a.none
	if a.n == 0 {
		close(none)
		a.none = nil
	}
	return none
}
