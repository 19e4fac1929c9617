// This file tests that a change is acknowledged only after the database has confirmed it.

package server_test

import (
	"context"
	"io"
	"net"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server"
)

func TestWriteReturns503IfNoStandbyConfirmsIt(t *testing.T) {
	unconfirmed := &access.Fault{Status: http.StatusServiceUnavailable, Code: "FY-DB-008", Message: "no standby has it"}
	answer := func(status int) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { access.WriteJSON(w, status, "the handler's answer") }
	}
	const replaced = http.StatusServiceUnavailable
	cases := []struct {
		route access.Route
		want  int
	}{
		{access.Route{Method: http.MethodPost, Pattern: "/repeated", Permission: access.RunSubmit, Handler: answer(200)}, replaced},
		{access.Route{Method: http.MethodPost, Pattern: "/created", Permission: access.SecretManage, Handler: answer(201)}, replaced},
		{access.Route{Method: http.MethodPost, Pattern: "/empty", Permission: access.EnvDeploy, Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})}, replaced},
		{access.Route{Method: http.MethodPost, Pattern: "/refused", Permission: access.RunSubmit, Handler: answer(409)}, 409},
		{access.Route{Method: http.MethodGet, Pattern: "/read", Permission: access.RunRead, Handler: answer(200)}, 200},
		{access.Route{Method: http.MethodPost, Pattern: "/raft", Permission: access.ClusterMaintenance, Handler: answer(200)}, 200},
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	cfg := server.Config{Listen: l, Confirmation: func() func(context.Context) error {
		return func(context.Context) error { return unconfirmed }
	}}
	for _, c := range cases {
		cfg.Routes = append(cfg.Routes, c.route)
	}
	s, err := server.New(cfg)
	require.NoError(t, err)
	s.Start()
	t.Cleanup(func() { require.NoError(t, s.Close(context.Background())) })

	for _, c := range cases {
		request, err := http.NewRequestWithContext(t.Context(), c.route.Method, "http://"+l.Addr().String()+c.route.Pattern, nil)
		require.NoError(t, err)
		request.Close = true
		response, err := http.DefaultClient.Do(request)
		require.NoError(t, err)
		body, err := io.ReadAll(response.Body)
		require.NoError(t, err)
		require.NoError(t, response.Body.Close())
		require.Equal(t, c.want, response.StatusCode, c.route.Pattern)
		if c.want == replaced {
			require.Contains(t, string(body), "FY-DB-008")
			require.NotContains(t, string(body), "handler")
		}
	}
}
