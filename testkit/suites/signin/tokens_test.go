//go:build e2e

// This file tests that a service token works on every daemon until it is revoked, even without PostgreSQL or the daemon
// that created it.

package signin

import (
	"io"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"
)

func (s *site) useServiceTokens(t *testing.T) {
	const status = "/v1/cluster/members"
	maker, other := s.admin(t), s.terminal(t, s.Nodes()[1].Socket())
	maker.refused("366 days", "token", "create", "ci", "--permission", "run.read", "--ttl", "367d")
	maker.refused("cannot be limited", "token", "create", "ci", "--permission", "run.read:shop")
	secret := maker.ok("token", "create", "prometheus", "--permission", "cluster.read,run.read", "--ttl", "365d")
	user := s.terminal(t, s.Nodes()[2].Endpoint(), "FORGEYARD_TOKEN="+secret)
	list := user.ok("token", "list")
	require.Regexp(t, `prometheus .* socket +cluster.read, run.read`, list)
	require.NotContains(t, user.ok("token", "list", "-o", "json")+user.ok("audit", "list", "-o", "json"), secret[10:])
	user.refused("service:prometheus lacks the permission cluster.manage", "token", "revoke", "prometheus")
	s.answers(t, http.StatusOK, "/metrics", "Authorization", "Bearer "+secret)
	s.answers(t, http.StatusUnauthorized, status, "Authorization", "Bearer "+secret+"A")

	b := newBrowser(t)
	b.open(user.ok("console"))
	cookie := s.cookie(b)
	stream, err := b.Get(s.Nodes()[2].Endpoint() + "/console/live")
	require.NoError(t, err)
	defer stream.Body.Close()
	require.Equal(t, http.StatusOK, stream.StatusCode)

	require.NoError(t, s.Nodes()[0].Kill())
	for _, n := range s.Nodes() {
		n.Proxy().Cut()
	}
	s.answers(t, http.StatusOK, status, "Authorization", "Bearer "+secret)
	successor := other.ok("token", "create", "prometheus", "--permission", "cluster.read")
	other.refused("2 tokens have the name", "token", "revoke", "prometheus")
	other.ok("token", "revoke", find(t, `([0-9a-f]{12}) +prometheus`, list))
	s.answers(t, http.StatusUnauthorized, status, "Authorization", "Bearer "+secret)
	s.answers(t, http.StatusUnauthorized, page, "Cookie", cookie)
	s.answers(t, http.StatusOK, status, "Authorization", "Bearer "+successor)
	_, err = io.Copy(io.Discard, stream.Body)
	require.NoError(t, err, "the session's stream ends")
}
