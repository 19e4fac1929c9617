// This file tests probes against a gRPC server that resets every request that is not a gRPC call.

package probe

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// loopback is a Network that connects to real ports.
type loopback struct{ Network }

func (loopback) Transport(p model.Protocol) http.RoundTripper { return proxy.NewTransport(p) }

func TestProbeFallsBackToGRPCIfAGETIsReset(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost || r.Header.Get("Content-Type") != "application/grpc" {
			panic(http.ErrAbortHandler)
		}
	}))
	server.Config.Protocols = proxy.NewTransport(model.ProtocolH2C).Protocols
	server.Start()
	defer server.Close()
	target := Target{Address: server.Listener.Addr().String(), Protocol: model.ProtocolH2C, InContainer: true}
	require.NoError(t, Port(loopback{}, target, new(recorder)).run(t.Context()))
	target.Health.HTTP = "/up"
	require.ErrorContains(t, Port(loopback{}, target, new(recorder)).run(t.Context()), "remove health.http")
}
