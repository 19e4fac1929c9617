// These tests cover sign-in on a daemon that requires credentials: who gets a session, what it may do, and how long it lasts.

package console

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/access/token"
	"github.com/forgeyard/forgeyard/cluster/local"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/signin"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server/servertest"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/transport/pki"
)

func TestConsoleSessionLastsOnlyWhileItsCredentialsAreValid(t *testing.T) {
	c := servertest.New(t)
	node, _ := c.Node.NodeID()
	backend, err := local.Open(local.Config{
		Dir: t.TempDir(), Name: "test", Protocol: fsm.VersionRange{Min: 1, Max: uint32(fsm.LatestFeature())}, Now: time.Now, Self: cluster.Identity{Cluster: c.Node.Cluster, Node: node, Incarnation: cluster.NewIncarnationID(), Name: "a"},
	})
	require.NoError(t, err)
	defer backend.Close()
	var later atomic.Int64
	cfg := Config{API: http.NotFoundHandler(), Backend: backend, Identity: c.Identity, Now: func() time.Time { return time.Now().Add(time.Duration(later.Load())) }}
	var keyRemoved atomic.Bool
	cfg.TrustsKey = func(id string) bool { return id == c.Signer.KeyID() && !keyRemoved.Load() }
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	s, err := server.New(server.Config{Listen: l, Access: server.Access{Identity: c.Identity, Tokens: c.Tokens}, Routes: New(cfg).Routes()})
	require.NoError(t, err)
	s.Start()
	defer s.Close(context.Background())

	base, browser := "https://"+l.Addr().String(), c.Client(t, nil)
	browser.Jar, err = cookiejar.New(nil)
	require.NoError(t, err)
	browser.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	send := func(method, url, bearer string) (int, []byte) {
		req, err := http.NewRequest(method, url, strings.NewReader("{}"))
		require.NoError(t, err)
		req.Header.Set("Content-Type", "application/json")
		if bearer != "" {
			req.Header.Set("Authorization", "Bearer "+bearer)
		}
		resp, err := browser.Do(req)
		require.NoError(t, err)
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		require.NoError(t, err)
		return resp.StatusCode, body
	}
	status := func(url string) int { code, _ := send(http.MethodGet, url, ""); return code }

	code, page := send(http.MethodGet, base+"/console/audit", "")
	require.Equal(t, http.StatusUnauthorized, code)
	require.True(t, bytes.Contains(page, []byte("<pre>forgeyard console</pre>")), "a browser is told how to sign in")

	var link model.ConsoleLink
	tokenEnds := time.Now().Add(10 * time.Minute).Truncate(time.Second)
	_, body := send(http.MethodPost, base+signin.LinksPath, c.Token(t, func(claims *token.Claims) {
		claims.Permissions, claims.ExpiresAt = []access.Permission{access.ClusterRead}, jwt.NewNumericDate(tokenEnds)
	}))
	require.NoError(t, json.Unmarshal(body, &link))
	require.Equal(t, []access.Permission{access.ClusterRead}, link.Permissions)
	require.True(t, link.SessionEnds.Equal(tokenEnds), "a session does not outlive its token")

	issued, err := c.CA.Issue(pki.Subject{Kind: pki.KindAgent, ID: "agent"}, pki.Validity{})
	require.NoError(t, err)
	cfg.Identity, err = issued.Identity(c.CA)
	require.NoError(t, err)
	var byAgent model.ConsoleLink
	for _, route := range New(cfg).Routes() {
		if route.Pattern == signin.LinksPath {
			w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, base+signin.LinksPath, strings.NewReader("{}"))
			r.Header.Set("Content-Type", "application/json")
			route.Handler.ServeHTTP(w, r.WithContext(access.WithCaller(t.Context(), access.NewCaller(access.ByLoopback, "", "", access.Permissions()...))))
			require.NoError(t, json.Unmarshal(w.Body.Bytes(), &byAgent))
		}
	}
	require.Equal(t, http.StatusUnauthorized, status(byAgent.URL), "only members sign")
	require.Equal(t, http.StatusUnauthorized, status(strings.Replace(link.URL, ".ey", ".Ey", 1)))

	require.Equal(t, http.StatusSeeOther, status(link.URL))
	require.Equal(t, http.StatusOK, status(base+"/console/audit"))
	code, _ = send(http.MethodPost, base+signin.LinksPath, "")
	require.Equal(t, http.StatusUnauthorized, code, "a session opens nothing of the API")

	keyRemoved.Store(true)
	require.Equal(t, http.StatusUnauthorized, status(base+"/console/audit"), "a session ends with the key of its token")
	keyRemoved.Store(false)

	admin := servertest.Certificate(t, c.CA, pki.Subject{Kind: pki.KindAdmin, ID: "alice"}, pki.Validity{})
	api, err := client.NewWithTransport([]string{base}, c.Client(t, admin).Transport)
	require.NoError(t, err)
	ofAdmin, err := api.ConsoleLink(t.Context(), model.ConsoleLinkRequest{})
	require.NoError(t, err)
	require.Equal(t, http.StatusSeeOther, status(ofAdmin.URL))
	require.Equal(t, http.StatusOK, status(base+"/console/audit"))
	_, err = backend.Propose(t.Context(), fsm.Proposal{Request: cluster.NewRequestID(), Command: fsm.RevokeCertificate{Revocation: fsm.Revocation{ID: pki.SerialOf(admin.Leaf), Expires: 1}}})
	require.NoError(t, err)
	require.Equal(t, http.StatusUnauthorized, status(base+"/console/audit"), "a session ends with its certificate")
	require.Equal(t, http.StatusSeeOther, status(link.URL))

	later.Store(int64(3 * time.Minute))
	require.Equal(t, http.StatusUnauthorized, status(link.URL))
	require.Equal(t, http.StatusOK, status(base+"/console/audit"))
	later.Store(int64(11 * time.Minute))
	require.Equal(t, http.StatusUnauthorized, status(base+"/console/audit"))
}
