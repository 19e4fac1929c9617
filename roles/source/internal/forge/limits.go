// This file honours the rate limits that a forge announces, and paces requests to stay below GitHub's secondary rate limits.

package forge

import (
	"bytes"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/retryafter"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// defaultPause is the initial backoff when a forge rate-limits a request without saying how long to
// wait. maxPause caps the wait that a forge can ask for.
const (
	defaultPause = time.Minute
	maxPause     = time.Hour
)

// These constants limit the rate of requests that create content at the forge. GitHub allows 80 a
// minute, which covers a burst of 20 plus one request a second.
const (
	postEvery = time.Second
	postBurst = 20
	maxTurn   = 10 * time.Second // the longest wait for the rate limit; a request that would wait longer fails instead
)

// rateLimiter is an HTTP transport that sends no requests while a forge has asked for a pause. Forges block clients that keep sending.
type rateLimiter struct {
	next  http.RoundTripper
	now   func() time.Time
	paced bool

	mu       sync.Mutex
	until    time.Time
	refusals int       // consecutive refusals
	postedTo time.Time // postedTo is the rate limiter's virtual clock: the time by which all POSTs so far would have been sent at a steady rate.
}

// admit returns how long a request must wait before it may be sent.
func (l *rateLimiter) admit(method string) (wait time.Duration, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.now()
	if left := l.until.Sub(now); left > 0 {
		return 0, &RateLimited{left}
	}
	if !l.paced || method != http.MethodPost {
		return 0, nil
	}
	ahead := max(l.postedTo.Sub(now), 0) + postEvery
	if wait = ahead - postBurst*postEvery; wait > maxTurn {
		return 0, &RateLimited{wait}
	}
	l.postedTo = now.Add(ahead)
	return wait, nil
}

func (l *rateLimiter) RoundTrip(r *http.Request) (*http.Response, error) {
	wait, err := l.admit(r.Method)
	if wait > 0 {
		err = backoff.Sleep(r.Context(), wait)
	}
	if err != nil {
		if r.Body != nil {
			r.Body.Close()
		}
		return nil, err
	}
	answer, err := l.next.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	pause, limited := l.pauseOf(answer)
	l.mu.Lock()
	defer l.mu.Unlock()
	if !limited {
		l.refusals = 0
		return answer, nil
	}
	if pause == 0 {
		pause = backoff.Delay(l.refusals, defaultPause, maxPause)
	}
	if !l.until.After(l.now()) { // Concurrent rate-limited requests increase the backoff only once.
		l.refusals++
	}
	l.until = l.now().Add(pause)
	answer.Body.Close()
	return nil, &RateLimited{pause}
}

var secondaryLimit = regexp.MustCompile(`(?i)rate.limit|abuse`)

// pauseOf reports whether a response is a rate-limit error, and returns the delay that it asks for, if any.
func (l *rateLimiter) pauseOf(answer *http.Response) (pause time.Duration, limited bool) {
	if answer.StatusCode != http.StatusTooManyRequests && answer.StatusCode != http.StatusForbidden {
		return 0, false
	}
	bounded := func(d time.Duration) time.Duration { return min(max(d, time.Second), maxPause) }
	if pause, found := retryafter.Pause(answer.Header, l.now()); found {
		return bounded(pause), true
	}
	if reset, err := strconv.ParseInt(answer.Header.Get("X-RateLimit-Reset"), 10, 64); err == nil && answer.Header.Get("X-RateLimit-Remaining") == "0" {
		return bounded(time.Unix(reset, 0).Sub(l.now())), true
	}
	// Read the body, because only its message distinguishes GitHub's secondary rate limit from a missing permission.
	message, _ := io.ReadAll(io.LimitReader(answer.Body, 16<<10)) // If the body cannot be read, only the HTTP status is used.
	answer.Body.Close()
	answer.Body = io.NopCloser(bytes.NewReader(message))
	return 0, answer.StatusCode == http.StatusTooManyRequests || secondaryLimit.Match(message)
}
