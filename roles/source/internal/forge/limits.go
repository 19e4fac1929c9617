// The rate limits that a forge announces, and the pace that keeps below GitHub's secondary ones.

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

// The first pause after a refusal that names none, and the longest one that is believed.
const (
	defaultPause = time.Minute
	maxPause     = time.Hour
)

// GitHub takes 80 requests a minute that create something. A burst and a minute at this pace make no more.
const (
	postEvery = time.Second
	postBurst = 20
	maxTurn   = 10 * time.Second // a request whose turn comes later is not kept waiting
)

// rateLimiter sends no request to a forge that has asked for a pause. Forges block callers who go on.
type rateLimiter struct {
	next  http.RoundTripper
	now   func() time.Time
	paced bool

	mu       sync.Mutex
	until    time.Time
	refusals int       // in a row
	postedTo time.Time // when the POSTs so far would have been sent at an even pace
}

// admit returns how long a request waits for its turn.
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
	if !l.until.After(l.now()) { // requests that were under way together are one refusal
		l.refusals++
	}
	l.until = l.now().Add(pause)
	answer.Body.Close()
	return nil, &RateLimited{pause}
}

var secondaryLimit = regexp.MustCompile(`(?i)rate.limit|abuse`)

// pauseOf reports whether an answer is a refusal for too many requests, and the pause that it names, if any.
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
	// Only its message tells a secondary limit from a missing permission.
	message, _ := io.ReadAll(io.LimitReader(answer.Body, 16<<10)) // the status stands without it
	answer.Body.Close()
	answer.Body = io.NopCloser(bytes.NewReader(message))
	return 0, answer.StatusCode == http.StatusTooManyRequests || secondaryLimit.Match(message)
}
