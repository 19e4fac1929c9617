// This file tests health.front_page.

package probe

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestFrontPageCheckFailsOnlyForServerErrors(t *testing.T) {
	for status, healthy := range map[int]bool{200: true, 302: true, 400: true, 401: true, 404: true, 500: false, 502: false} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("X-Forwarded-Proto") == "" {
				http.Redirect(w, r, "https://shop.test/", http.StatusMovedPermanently)
				return
			}
			w.Header().Set("Location", "/login")
			w.WriteHeader(status)
		}))
		t.Cleanup(server.Close)
		target := Target{Address: server.Listener.Addr().String(), Health: model.Health{FrontPage: new(true)}}
		p := portProbe{httpProbe: httpProbe{Target: target, transport: server.Client().Transport}, limit: probeTimeout}
		err := p.probe(t.Context())
		require.Equal(t, healthy, err == nil, "%d: %v", status, err)
	}
}
