// This file tests sign-in with GitHub, against a mock that follows GitHub's documentation.

package console

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/oauth2"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/local"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server/servertest"
)

// gitHubAccount is the account that the mock returns for any user who signs in. Its teams are on the second page of the list.
type gitHubAccount struct{ memberships, teams, refusal string }

func mockGitHub(t *testing.T, account *atomic.Pointer[gitHubAccount]) string {
	var asked atomic.Pointer[url.Values]
	mock := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		q, who := r.URL.Query(), account.Load()
		answer := func(text string) {
			w.Header().Set("Content-Type", "application/json")
			_, _ = io.WriteString(w, text)
		}
		switch path := r.URL.Path; {
		case path == "/login/oauth/authorize" && q.Get("scope") == "read:org" && q.Get("client_id") == "fleet":
			asked.Store(&q)
			http.Redirect(w, r, q.Get("redirect_uri")+"?code=c&state="+q.Get("state"), http.StatusFound)
		case path == "/login/oauth/access_token": // GitHub responds with form encoding, and with 200 even for a refusal.
			w.Header().Set("Content-Type", "application/x-www-form-urlencoded")
			if who.refusal != "" || r.FormValue("client_secret") != "s3cret" || oauth2.S256ChallengeFromVerifier(r.FormValue("code_verifier")) != asked.Load().Get("code_challenge") {
				_, _ = io.WriteString(w, "error=bad_verification_code")
				return
			}
			_, _ = io.WriteString(w, "access_token=gho_1&scope=read%3Aorg&token_type=bearer")
		case r.Header.Get("Authorization") != "Bearer gho_1":
			w.WriteHeader(http.StatusUnauthorized)
		case path == "/api/v3/user":
			answer(`{"login": "alice", "id": 1}`)
		case path == "/api/v3/user/memberships/orgs":
			answer("[" + who.memberships + "]")
		case path == "/api/v3/user/teams" && q.Get("page") == "":
			w.Header().Set("Link", `<http://`+r.Host+path+`?page=2>; rel="next"`)
			answer(`[{"slug": "ops", "organization": {"login": "elsewhere"}}]`)
		case path == "/api/v3/user/teams":
			answer("[" + who.teams + "]")
		default:
			w.WriteHeader(http.StatusNotFound)
		}
	}))
	t.Cleanup(mock.Close)
	return mock.URL
}

func TestGitHubSignInAdmitsOnlyAuthorizedAccounts(t *testing.T) {
	c, account := servertest.New(t), &atomic.Pointer[gitHubAccount]{}
	node, _ := c.Node.NodeID()
	backend, err := local.Open(local.Config{
		Dir: t.TempDir(), Name: "test", Now: time.Now, Self: cluster.Identity{Cluster: c.Node.Cluster, Node: node, Incarnation: cluster.NewIncarnationID(), Name: "a"},
	})
	require.NoError(t, err)
	defer backend.Close()
	t.Setenv("GITHUB_CLIENT_SECRET", "s3cret")
	cfg := Config{API: http.NotFoundHandler(), Backend: backend, Identity: c.Identity, Now: time.Now, OIDC: config.OIDC{
		Issuer: mockGitHub(t, account), GitHub: true, ClientID: "fleet", ClientSecret: config.SecretRef{Source: config.FromEnv, Name: "GITHUB_CLIENT_SECRET"},
		Groups: config.Groups{"acme": {"cluster.read"}, "shop:ops": {"cluster.read"}},
	}}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	s, err := server.New(server.Config{Listen: l, Routes: New(cfg).Routes()})
	require.NoError(t, err)
	s.Start()
	defer s.Close(context.Background())

	for _, c := range []struct {
		gitHubAccount
		refusal string
	}{
		{gitHubAccount{memberships: `{"state": "active", "role": "member", "organization": {"login": "Acme"}}`}, ""},
		{gitHubAccount{teams: `{"slug": "ops", "organization": {"login": "shop"}}`}, ""},
		{gitHubAccount{memberships: `{"state": "pending", "role": "member", "organization": {"login": "acme"}}`}, "FY-AUTH-034"},
		{gitHubAccount{memberships: `{"state": "active", "role": "billing_manager", "organization": {"login": "acme"}}`}, "FY-AUTH-034"},
		{gitHubAccount{teams: `{"slug": "sales", "name": "ops", "organization": {"login": "shop"}}`}, "approve this OAuth app"},
		{gitHubAccount{refusal: "yes"}, "bad_verification_code"},
		{gitHubAccount{teams: "broken"}, "FY-AUTH-032"},
	} {
		account.Store(&c.gitHubAccount)
		jar, err := cookiejar.New(nil)
		require.NoError(t, err)
		browser := &http.Client{Jar: jar, Transport: &http.Transport{DisableKeepAlives: true}, CheckRedirect: func(next *http.Request, _ []*http.Request) error {
			if next.URL.Path == "/console/" {
				return http.ErrUseLastResponse
			}
			return nil
		}}
		res, err := browser.Get("http://" + l.Addr().String() + startPath)
		require.NoError(t, err)
		page, err := io.ReadAll(res.Body)
		require.NoError(t, errors.Join(err, res.Body.Close()))
		require.Equal(t, c.refusal == "", strings.Contains(strings.Join(res.Header.Values("Set-Cookie"), " "), cookieName+"=ey"), "%+v: %s", c, page)
		require.Contains(t, string(page), c.refusal)
	}
}
