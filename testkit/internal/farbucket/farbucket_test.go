// This file tests the proxy's behaviors and counts.

package farbucket

import (
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestProxyImitatesS3VendorLimitsAndCountsRequests(t *testing.T) {
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { w.Header().Set("Seen-Host", r.Host) }))
	defer backend.Close()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	p := Serve(t, listener, backend.Listener.Addr().String(), Behavior{NoConditions: true, WriteInterval: time.Hour})
	require.Equal(t, listener.Addr().String(), p.Addr)
	ask := func(method, path string, header http.Header) *http.Response {
		r, err := http.NewRequestWithContext(t.Context(), method, "http://"+p.Addr+path, strings.NewReader("x"))
		require.NoError(t, err)
		r.Header = header
		resp, err := backend.Client().Do(r)
		require.NoError(t, err)
		require.NoError(t, resp.Body.Close())
		return resp
	}

	assert.Equal(t, p.Addr, ask("GET", "/b/a", nil).Header.Get("Seen-Host"), "the signature covers the host")
	assert.Equal(t, 501, ask("PUT", "/b/a", http.Header{"If-None-Match": {"*"}}).StatusCode)
	assert.Equal(t, 200, ask("PUT", "/b/a", nil).StatusCode)
	assert.Equal(t, 429, ask("PUT", "/b/a", nil).StatusCode)
	assert.Equal(t, 200, ask("PUT", "/b/other", nil).StatusCode)
	assert.Equal(t, Counts{Requests: 5, Writes: 4, Refused: 2, Sequential: 5}, p.Counts())

	p.Reset()
	p.Set(Behavior{Delay: 20 * time.Millisecond})
	began := time.Now()
	assert.Equal(t, 200, ask("PUT", "/b/a", http.Header{"If-Match": {"x"}}).StatusCode)
	assert.GreaterOrEqual(t, time.Since(began), 20*time.Millisecond)
	assert.Equal(t, Counts{Requests: 1, Writes: 1, Sequential: 1}, p.Counts())
}

func TestBucketProxyCountsConcurrentRequestsAsOneRoundTrip(t *testing.T) {
	p := New(t, "127.0.0.1:1", Behavior{})
	var all sync.WaitGroup
	var answers []func()
	for range 10 {
		_, _, answered := p.admit(httptest.NewRequest("GET", "/b/a", nil))
		answers = append(answers, answered)
	}
	for _, answered := range answers {
		all.Go(answered)
	}
	all.Wait()
	assert.Equal(t, Counts{Requests: 10, Sequential: 1}, p.Counts())
}
