// This file tests which of a visitor's forwarding headers reach the service.

package proxy

import (
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func stateTrusting(list string) routes.HostState {
	return routes.HostState{Balancers: model.Balancers{TrustedProxies: strings.Fields(strings.ReplaceAll(list, ",", " "))}}
}

// trusting returns a proxy handler that forwards requests to the given test server. The proxy trusts the peer addresses in the given list.
func trusting(t *testing.T, list string, service *httptest.Server) http.Handler {
	p := New(Config{Transport: service.Client().Transport})
	require.NoError(t, p.host.Apply(stateTrusting(list)))
	p.Apply(routes.Table{"shop/production": {Backend: service.Listener.Addr().String()}})
	return p.Handler("shop/production")
}

func TestProxyPassesOnForwardingHeadersOnlyFromListedPeers(t *testing.T) {
	received := make(chan http.Header, 1)
	service := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { received <- r.Header }))
	defer service.Close()
	for _, c := range []struct {
		list, scheme, peer string
		trusted            bool
	}{
		{"", "https", "10.0.0.1", false},
		{"", "https", "127.0.0.1", false},
		{"", "https", "203.0.113.9", false},
		{"", "http", "10.0.0.1", false},
		{"", "http", "203.0.113.9", false},
		{"none", "https", "10.0.0.1", false},
		{"10.0.0.1", "https", "10.0.0.1", true},
		{"10.0.0.1", "http", "10.0.0.1", true},
		{"10.0.0.1", "https", "10.0.0.2", false},
		{"private", "https", "10.0.0.2", true},
	} {
		router := trusting(t, c.list, service)
		req := httptest.NewRequest(http.MethodGet, c.scheme+"://shop.example/", nil)
		req.RemoteAddr = net.JoinHostPort(c.peer, "1")
		rest := []string{"X-Forwarded-Host", "X-Forwarded-Proto", "X-Forwarded-Port", "X-Forwarded-Prefix", "Forwarded"}
		underscored := []string{"X_Forwarded_Host", "X-Forwarded_For", "X_Real_IP"}
		for _, names := range [][]string{rest, underscored, {"X-Forwarded-For", "X-Real-IP", "X_Other"}} {
			for _, name := range names {
				req.Header.Set(name, "sent")
			}
		}
		router.ServeHTTP(httptest.NewRecorder(), req)
		got := <-received
		for _, name := range rest {
			require.Equal(t, c.trusted, got.Get(name) == "sent", "%s in %+v", name, c)
		}
		for _, name := range underscored {
			require.Empty(t, got.Get(name), "%s in %+v", name, c)
		}
		require.Equal(t, "sent", got.Get("X_Other"))
		require.Equal(t, c.trusted, got.Get("X-Real-IP") == "sent", "%+v", c)
		require.Equal(t, map[bool]string{true: "sent, "}[c.trusted]+c.peer, got.Get("X-Forwarded-For"), "%+v", c)
		if !c.trusted {
			require.Equal(t, c.scheme+"://shop.example", got.Get("X-Forwarded-Proto")+"://"+got.Get("X-Forwarded-Host"), "%+v", c)
		}
	}
}
