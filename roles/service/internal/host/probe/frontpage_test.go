// This file tests health.front_page, and the probe's imitation of a visitor.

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

func TestProbeAsksWhatAVisitorAsks(t *testing.T) {
	const self = "https://shop.test/"
	for name, c := range map[string]struct {
		https                  bool
		path, location, cookie string
		status                 int
		schemes                []string
		failure                string
	}{
		"a page":            {https: true, status: 200, schemes: []string{"https"}},
		"a broken page":     {https: true, status: 500, schemes: []string{"https"}, failure: "500"},
		"plain HTTP":        {status: 200, schemes: []string{"http"}},
		"behind a balancer": {status: 301, location: self, schemes: []string{"http", "https"}},
		"a login":           {https: true, status: 302, location: self + "login", schemes: []string{"https"}},
		"a redirect loop":   {https: true, status: 301, location: self, schemes: []string{"https"}, failure: "X-Forwarded-Proto"},
		"a cookie check":    {https: true, status: 302, location: self, cookie: "a=b", schemes: []string{"https"}},
		"a private path":    {https: true, path: "/up", status: 403, schemes: []string{"https"}, failure: "health.host"},
	} {
		t.Run(name, func(t *testing.T) {
			requests := make(chan *http.Request, 10)
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				requests <- r
				w.Header().Set("Location", c.location)
				w.Header().Set("Set-Cookie", c.cookie)
				w.WriteHeader(c.status)
			}))
			defer server.Close()
			p := httpProbe{transport: server.Client().Transport, Target: Target{
				Address: server.Listener.Addr().String(), Health: model.Health{HTTP: c.path}, Visitor: model.Visitor{Domain: "shop.test", HTTPS: c.https},
			}}
			if err := p.run(t.Context()); c.failure == "" {
				require.NoError(t, err)
			} else {
				require.ErrorContains(t, err, c.failure)
			}
			require.Len(t, requests, len(c.schemes))
			for _, scheme := range c.schemes {
				r := <-requests
				require.Equal(t, []string{"shop.test", "shop.test", "127.0.0.1", scheme},
					[]string{r.Host, r.Header.Get("X-Forwarded-Host"), r.Header.Get("X-Forwarded-For"), r.Header.Get("X-Forwarded-Proto")})
			}
		})
	}
}
