// What a failed call to a forge means, and the rate limits that a forge announces.

package forge

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"sync"
	"time"
)

// Refusal is a forge's answer that is no success.
type Refusal struct {
	Status int
	Err    error
}

func (r *Refusal) Error() string { return fmt.Sprintf("the forge answers %d: %.300v", r.Status, r.Err) }
func (r *Refusal) Unwrap() error { return r.Err }

// refusal adds the answer's status to a library's error.
func refusal(answer *http.Response, err error) error {
	if err == nil || answer == nil || answer.StatusCode < http.StatusMultipleChoices {
		return err
	}
	return &Refusal{Status: answer.StatusCode, Err: err}
}

func statusOf(err error) int {
	if r := (*Refusal)(nil); errors.As(err, &r) {
		return r.Status
	}
	return 0
}

// Permanent reports whether the same request can never succeed.
func Permanent(err error) bool {
	return statusOf(err) == http.StatusUnprocessableEntity || statusOf(err) == http.StatusBadRequest
}

// OutcomeUnknown reports whether a failed request may still take effect.
func OutcomeUnknown(err error) bool {
	var limited *RateLimited
	var network *net.OpError
	if errors.As(err, &limited) || errors.As(err, &network) && network.Op == "dial" {
		return false
	}
	return statusOf(err) == 0 || statusOf(err) >= http.StatusInternalServerError
}

// RateLimited says that the forge takes no requests for a time.
type RateLimited struct{ For time.Duration }

func (r *RateLimited) Error() string {
	return fmt.Sprintf("the forge's rate limit lasts for another %s", r.For.Round(time.Second))
}

// The pause after a refusal that names none, and the longest one that is believed.
const (
	defaultPause = time.Minute
	maxPause     = time.Hour
)

// rateLimiter sends no request to a forge that has asked for a pause. Forges block callers who go on.
type rateLimiter struct {
	next http.RoundTripper
	now  func() time.Time

	mu    sync.Mutex
	until time.Time
}

func (l *rateLimiter) RoundTrip(r *http.Request) (*http.Response, error) {
	l.mu.Lock()
	left := l.until.Sub(l.now())
	l.mu.Unlock()
	if left > 0 {
		if r.Body != nil {
			r.Body.Close()
		}
		return nil, &RateLimited{left}
	}
	answer, err := l.next.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	pause := l.pauseOf(answer)
	if pause == 0 {
		return answer, nil
	}
	l.mu.Lock()
	l.until = l.now().Add(pause)
	l.mu.Unlock()
	answer.Body.Close()
	return nil, &RateLimited{pause}
}

// pauseOf returns the pause that a refusal asks for; 0 if it is about something else.
func (l *rateLimiter) pauseOf(answer *http.Response) time.Duration {
	if answer.StatusCode != http.StatusTooManyRequests && answer.StatusCode != http.StatusForbidden {
		return 0
	}
	bounded := func(d time.Duration) time.Duration { return min(max(d, time.Second), maxPause) }
	if seconds, err := strconv.ParseInt(answer.Header.Get("Retry-After"), 10, 32); err == nil {
		return bounded(time.Duration(seconds) * time.Second)
	}
	if reset, err := strconv.ParseInt(answer.Header.Get("X-RateLimit-Reset"), 10, 64); err == nil && answer.Header.Get("X-RateLimit-Remaining") == "0" {
		return bounded(time.Unix(reset, 0).Sub(l.now()))
	}
	if answer.StatusCode == http.StatusTooManyRequests {
		return defaultPause
	}
	return 0
}
