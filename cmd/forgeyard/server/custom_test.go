// This file tests that a module's own permission can be granted, held by a token, and required by a route.

package server

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/access/token"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server/servertest"
	"github.com/forgeyard/forgeyard/transport/pki"
)

func TestCustomPermissionGrantsAccessToItsRoute(t *testing.T) {
	const read access.Permission = "counter.read"
	c, custom := servertest.New(t), []access.Permission{read}
	routes := []access.Route{{Method: http.MethodGet, Pattern: "/v1/counter", Permission: read, Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})}}
	err := (&Server{}).mountable(routes[0])
	require.ErrorContains(t, err, `unknown permission "counter.read"`)

	_, base, socket := serve(t, Config{Routes: routes, Custom: custom, Access: Access{Identity: c.Identity, Tokens: c.Tokens}})
	url := strings.Replace(base, "http:", "https:", 1) + "/v1/counter"
	for p, want := range map[access.Permission]int{read: http.StatusOK, access.ClusterRead: http.StatusForbidden, "counter.write": http.StatusForbidden} {
		text := c.Token(t, func(claims *token.Claims) { claims.Permissions = []access.Permission{p} })
		resp, _ := send(t, c.Client(t, nil), http.MethodGet, url, func(r *http.Request) { r.Header.Set("Authorization", "Bearer "+text) })
		require.Equal(t, want, resp.StatusCode, p)
	}
	admin := servertest.Certificate(t, c.CA, pki.Subject{Kind: pki.KindAdmin, ID: "alice"}, pki.Validity{})
	resp, _ := send(t, c.Client(t, admin), http.MethodGet, url, nil)
	require.Equal(t, http.StatusOK, resp.StatusCode)
	resp, _ = send(t, socket, http.MethodGet, "http://localhost/v1/counter", nil)
	require.Equal(t, http.StatusOK, resp.StatusCode)
}
