// This file tests whether a mutating request is retried after an HTTP proxy has answered with an error of its own.

package client_test

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/forgeyard/forgeyard/roles/client"
)

func TestRetryingAWriteAfterAProxyErrorNeedsAnIdempotencyKey(t *testing.T) {
	for _, status := range []int{http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout} {
		var sent atomic.Int32
		proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/livez" {
				return // the daemon dies after the probe
			}
			sent.Add(1)
			http.Error(w, "the upstream connection was closed", status)
		}))
		t.Cleanup(proxy.Close)
		c, err := client.New([]string{proxy.URL, proxy.URL})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(c.Close)
		for key, want := range map[string]int32{"": 1, "key": 2} {
			var failed *client.Error
			if err := c.Post(t.Context(), "/v1/runs", key, struct{}{}, nil); !errors.As(err, &failed) || !failed.Problem.OutcomeUnknown {
				t.Errorf("status %d, key %q: got %v, want an unknown outcome", status, key, err)
			}
			if got := sent.Swap(0); got != want {
				t.Errorf("status %d, key %q: sent %d times, want %d", status, key, got, want)
			}
		}
	}
}
