// Package retryafter reads the HTTP header Retry-After.
package retryafter

import (
	"net/http"
	"strconv"
	"time"
)

// Pause returns the delay that a Retry-After header asks for. The header may hold seconds or a date.
// The delay is never negative, and the caller must apply its own upper limit.
func Pause(header http.Header, now time.Time) (pause time.Duration, found bool) {
	text := header.Get("Retry-After")
	if seconds, err := strconv.ParseUint(text, 10, 32); err == nil {
		return time.Duration(seconds) * time.Second, true
	}
	if at, err := http.ParseTime(text); err == nil {
		return max(at.Sub(now), 0), true
	}
	return 0, false
}
