// This file tests which lines of an access log count as those of successful probes.

package probe

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestLogFilterDropsOnlyLinesOfSuccessfulProbes(t *testing.T) {
	for _, c := range []struct {
		path, line string
		omitted    bool
	}{
		{"/up", `10.88.0.1 - - [01/Mar/2026:14:02:09 +0000] "GET /up HTTP/1.1" 200 512 "-" "forgeyard-health"`, true},
		{"/up", `INFO:     127.0.0.1:50312 - "GET /up HTTP/1.1" 200 OK`, true},
		{"/up", `GET /up 204 0.512 ms - 2`, true},
		{"/up", `[GIN] 2026/03/01 - 14:02:09 | 200 |      41.2µs |       127.0.0.1 | GET      "/up"`, true},
		{"/up", `{"method":"GET","path":"/up","bytes":503,"status":200}`, true},
		{"/up", `method=GET path=/up bytes=503 status=200`, true},
		{"/up?full=1", `"GET /up?full=1 HTTP/1.1" 200 -`, true},
		{"", `127.0.0.1 - - [01/Mar/2026 14:02:09] "GET / HTTP/1.1" 404 - "-" "forgeyard-health"`, true},
		{"", `127.0.0.1 - - [01/Mar/2026 14:02:09] "GET / HTTP/1.1" 404 -`, false},
		{"/", `GET / 200 0.512 ms - 2`, false},
		{"/up", `127.0.0.1 - - [01/Mar/2026 14:02:09] "GET /up HTTP/1.1" 404 -`, false},
		{"/up", `"GET /up HTTP/1.1" 503 200 "-" "forgeyard-health"`, false},
		{"/up", `{"method":"GET","path":"/up","bytes":200,"status":500}`, false},
		{"/up", `error: GET /up could not reach the cache`, false},
		{"/up", `"GET /upload HTTP/1.1" 200 -`, false},
		{"/up", `"POST /up HTTP/1.1" 200 -`, false},
		{"", `"GET /cart HTTP/1.1" 200 -`, false},
		{"", `"GET / HTTP/1.1" 200 512 "-" "Mozilla/5.0"`, false},
	} {
		var notes []string
		l := NewLines(model.Health{HTTP: c.path}, func(text string) { notes = append(notes, text) })
		require.False(t, l.Omit(c.line), "no probe was sent: %s", c.line)
		for range 2 {
			l.expect()
			require.Equal(t, c.omitted, l.Omit(c.line), c.line)
			require.False(t, l.Omit(c.line), "a visitor's line stays: %s", c.line)
		}
		require.Equal(t, c.omitted, len(notes) == 1, c.line)
	}
}

func TestLogFilterDropsProbeLinesAndKeepsOtherUserAgents(t *testing.T) {
	l := NewLines(model.Health{}, func(string) {})
	for range 5 {
		l.expect()
	}
	for range 5 {
		require.True(t, l.Omit(`"GET / HTTP/1.1" 200 512 "-" "forgeyard-health"`))
		require.False(t, l.Omit(`"GET / HTTP/1.1" 200 512 "-" "curl/8.14.1"`))
	}
}
