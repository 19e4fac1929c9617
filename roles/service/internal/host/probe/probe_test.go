// This file tests probes against a service that behaves as frameworks do in production.

package probe

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// framework is a test server that accepts only its own host name, requires HTTPS, and handles one request at a time.
type framework struct {
	Network
	worker chan struct{}
}

func (f framework) Transport(model.Protocol) http.RoundTripper { return f }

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

// recorder is an Observer that lists what it is told.
type recorder struct {
	events  []string
	warning string
}

func (r *recorder) Healthy()                                { r.events = append(r.events, "healthy") }
func (r *recorder) Steady()                                 { r.events = append(r.events, "steady") }
func (r *recorder) Unhealthy(error)                         { r.events = append(r.events, "unhealthy") }
func (r *recorder) Silent(bool)                             {}
func (r *recorder) Unresponsive(error)                      {}
func (r *recorder) Warn(_ wire.WarningCode, warning string) { r.warning = warning }

func probed(health model.Health) (*recorder, Probe, http.Handler) {
	f, r := framework{worker: make(chan struct{}, 1)}, new(recorder)
	p := proxy.New(proxy.Config{Transport: f})
	p.Apply(routes.Table{"shop/production": {Backend: "127.0.0.1:1"}})
	busy := func() bool { return len(p.Busy()) > 0 }
	return r, Port(f, Target{Address: "127.0.0.1:1", Health: health, Busy: busy}, r), p.Handler("shop/production")
}

func TestHealthProbeSendsTheConfiguredHostHeaderAndExplainsFailures(t *testing.T) {
	const name = "shop.example.org"
	for health, says := range map[model.Health]string{
		{HTTP: "/up"}: "set health.host", {HTTP: "/up", Host: name}: "", {HTTP: "/broken", Host: name}: "answered 500",
	} {
		_, p, _ := probed(health)
		if err := p.run(t.Context()); says == "" {
			require.NoError(t, err)
		} else {
			require.ErrorContains(t, err, says)
		}
	}
	u, p, _ := probed(model.Health{HTTP: "/private", Host: name})
	require.NoError(t, p.run(t.Context()))
	require.Contains(t, u.warning, "redirect (302)")
}

func TestHealthProbeToleratesABrieflyBusyServer(t *testing.T) {
	for request, says := range map[string]string{"24s": "deadline exceeded", "2m": "/up: no answer within health.timeout (3s)"} {
		synctest.Test(t, func(t *testing.T) {
			_, p, router := probed(model.Health{HTTP: "/up", Host: "shop.example.org", Within: model.Duration(time.Minute), Timeout: model.Duration(3 * time.Second)})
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

func TestMonitorReportsChangesOfHealth(t *testing.T) {
	for name, c := range map[string]struct {
		results string // the results of successive probes; the last one repeats
		want    []string
		ends    string
	}{
		"never healthy":                {"-", nil, "not healthy within 1m0s"},
		"healthy after a slow start":   {"---+", []string{"healthy", "steady"}, "deadline exceeded"},
		"fails before it is steady":    {"+-+", []string{"healthy", "unhealthy", "healthy", "steady"}, "deadline exceeded"},
		"two misses are forgiven":      {"+++--+", []string{"healthy", "steady"}, "deadline exceeded"},
		"three misses are not":         {"+++---+", []string{"healthy", "steady", "unhealthy", "healthy", "steady"}, "deadline exceeded"},
		"stays unhealthy for too long": {"+++-", []string{"healthy", "steady", "unhealthy"}, "not healthy within 1m0s"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				health, r, probes := model.Health{Within: model.Duration(time.Minute), Steady: new(model.Duration(2 * time.Second))}, new(recorder), 0
				p := Command(health, func(context.Context) error {
					if probes++; c.results[min(probes, len(c.results))-1] == '-' {
						return errNoAnswer
					}
					return nil
				})
				ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				require.ErrorContains(t, p.Monitor(ctx, health, r), c.ends)
				require.Equal(t, c.want, r.events)
			})
		})
	}
}

func TestSteadyProcessesShareTheTimesOfTheirProbes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, p, _ := probed(model.Health{})
		ticks := map[time.Time]bool{}
		for range 50 {
			synctest.Sleep(probeInterval / 50)
			pause := p.pause(0)
			require.LessOrEqual(t, pause, probeInterval)
			require.Greater(t, pause, probeInterval*7/8)
			ticks[time.Now().Add(pause)] = true
		}
		require.Len(t, ticks, 9)
	})
}
