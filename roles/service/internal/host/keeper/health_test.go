// Probes against a service that behaves as frameworks do in production.

package keeper

import (
	"context"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// framework answers only to its own name, only over HTTPS, and one request at a time.
type framework struct {
	Machine
	worker chan struct{}
}

func (f framework) Transport() http.RoundTripper { return f }

func (f framework) RoundTrip(r *http.Request) (*http.Response, error) {
	select {
	case f.worker <- struct{}{}:
		defer func() { <-f.worker }()
	case <-r.Context().Done():
		return nil, r.Context().Err()
	}
	w := httptest.NewRecorder()
	switch took, err := time.ParseDuration(r.URL.RawQuery); {
	case err == nil:
		<-time.After(took)
	case r.Host != "shop.example.org":
		w.WriteHeader(http.StatusBadRequest)
	case r.Header.Get("X-Forwarded-Proto") != "https":
		http.Redirect(w, r, "https://"+r.Host+r.URL.Path, http.StatusMovedPermanently)
	case r.URL.Path == "/broken":
		w.WriteHeader(http.StatusInternalServerError)
	case r.URL.Path == "/private":
		http.Redirect(w, r, "/login", http.StatusFound)
	}
	return w.Result(), nil
}

func probed(t *testing.T, health model.Health) (*unit, probe, *proxy.Router) {
	f := framework{worker: make(chan struct{}, 1)}
	e := &environment{keeper: &keeper{Config: Config{Machine: f}}, ctx: t.Context(), events: make(chan func(), 100), output: output.NewLog(filepath.Join(t.TempDir(), "log"))}
	t.Cleanup(e.output.Close)
	u := &unit{e: e, Instance: wire.Instance{Revision: model.Revision{Listen: ":80", Service: model.Service{Run: []string{"serve"}, Health: health}}}}
	backend, router := proxy.NewBackend("127.0.0.1:1", f), proxy.NewRouter(proxy.Trust{})
	router.Route(backend)
	return u, u.portProbe("127.0.0.1:1", backend), router
}

func TestProbesReachTheHealthPath(t *testing.T) {
	const name = "shop.example.org"
	for health, says := range map[model.Health]string{
		{HTTP: "/up"}: "set health.host", {HTTP: "/up", Host: name}: "", {HTTP: "/broken", Host: name}: "answered 500",
	} {
		_, p, _ := probed(t, health)
		if err := p.run(t.Context()); says == "" {
			require.NoError(t, err)
		} else {
			require.ErrorContains(t, err, says)
		}
	}
	u, p, _ := probed(t, model.Health{HTTP: "/private", Host: name})
	require.NoError(t, p.run(t.Context()))
	(<-u.e.events)()
	require.Contains(t, u.warning, "redirect (302)")
}

func TestABusyServerIsNotYetUnhealthy(t *testing.T) {
	for request, says := range map[string]string{"24s": "deadline exceeded", "2m": "/up: no answer within health.timeout (3s)"} {
		synctest.Test(t, func(t *testing.T) {
			_, p, router := probed(t, model.Health{HTTP: "/up", Host: "shop.example.org", Within: model.Duration(time.Minute), Timeout: model.Duration(3 * time.Second)})
			answered := make(chan struct{})
			go func() {
				defer close(answered)
				router.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/?"+request, nil))
			}()
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
			defer cancel()
			require.ErrorContains(t, p.awaitFailure(ctx), says)
			<-answered
		})
	}
}
