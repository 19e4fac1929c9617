// This file tests both forms of the Retry-After header, and invalid values.

package retryafter

import (
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

func TestRetryAfterHeaderIsParsed(t *testing.T) {
	now := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		text  string
		pause time.Duration
		found bool
	}{
		{"120", 2 * time.Minute, true},
		{"0", 0, true},
		{"Sun, 01 Mar 2026 13:00:00 GMT", time.Hour, true},
		{"Sun, 01 Mar 2026 11:00:00 GMT", 0, true},
		{"", 0, false},
		{"-5", 0, false},
		{"1.5", 0, false},
		{"99999999999999999999", 0, false},
	} {
		pause, found := Pause(http.Header{"Retry-After": {c.text}}, now)
		assert.Equal(t, c.pause, pause, c.text)
		assert.Equal(t, c.found, found, c.text)
	}
}
