// These tests cover sign-ins that must be refused. They use a mock identity provider, because a real one would not issue forged tokens.

package console

import (
	"context"
	"crypto/ed25519"
	"encoding/base64"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/stretchr/testify/require"
	"golang.org/x/oauth2"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/local"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server/servertest"
	"github.com/forgeyard/forgeyard/roles/client"
)

const (
	startPath    = "/console/signin/start"
	callbackPath = "/console/signin/callback"
	cookieName   = "forgeyard_session"
)

// forgery describes how to falsify the responses of the mock identity provider.
type forgery struct {
	claims   jwt.MapClaims // the claims of the ID token; a nil value deletes a claim
	userinfo jwt.MapClaims
	state    string
	key      ed25519.PrivateKey
}

// mockProvider signs everybody in as alice of the group dev.
type mockProvider struct {
	*httptest.Server
	mu    sync.Mutex
	forge forgery
	asked url.Values
}

func (p *mockProvider) set(f forgery) { p.mu.Lock(); defer p.mu.Unlock(); p.forge = f }

func newMockProvider(t *testing.T) *mockProvider {
	public, key, err := ed25519.GenerateKey(nil)
	require.NoError(t, err)
	p := &mockProvider{}
	p.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		p.mu.Lock()
		defer p.mu.Unlock()
		switch at := "http://" + r.Host; r.URL.Path {
		case "/.well-known/openid-configuration":
			access.WriteJSON(w, http.StatusOK, jwt.MapClaims{
				"issuer": at + "/", "authorization_endpoint": at + "/authorize", "token_endpoint": at + "/token", "jwks_uri": at + "/keys",
				"userinfo_endpoint": at + "/userinfo", "id_token_signing_alg_values_supported": []string{"EdDSA"}, "scopes_supported": []string{"openid", "profile", "email"},
			})
		case "/keys":
			access.WriteJSON(w, http.StatusOK, jwt.MapClaims{"keys": []jwt.MapClaims{{"kty": "OKP", "crv": "Ed25519", "x": base64.RawURLEncoding.EncodeToString(public)}}})
		case "/authorize":
			if p.asked = r.URL.Query(); p.asked.Get("scope") != "openid profile email" {
				http.Error(w, "invalid_scope", http.StatusBadRequest)
				return
			}
			http.Redirect(w, r, p.asked.Get("redirect_uri")+"?code=c&state="+p.asked.Get("state")+p.forge.state, http.StatusFound)
		case "/userinfo":
			info := jwt.MapClaims{"sub": "1"}
			overlay(info, p.forge.userinfo)
			access.WriteJSON(w, http.StatusOK, info)
		case "/token":
			if oauth2.S256ChallengeFromVerifier(r.FormValue("code_verifier")) != p.asked.Get("code_challenge") {
				access.WriteJSON(w, http.StatusBadRequest, jwt.MapClaims{"error": "invalid_grant"})
				return
			}
			said := jwt.MapClaims{
				"iss": at + "/", "aud": "fleet", "sub": "1", "exp": time.Now().Add(time.Hour).Unix(), "nonce": p.asked.Get("nonce"),
				"preferred_username": "alice", "groups": []string{"other", "dev"},
			}
			overlay(said, p.forge.claims)
			signer := key
			if p.forge.key != nil {
				signer = p.forge.key
			}
			// The error is ignored: the token is then empty, and the sign-in fails.
			text, _ := jwt.NewWithClaims(jwt.SigningMethodEdDSA, said).SignedString(signer)
			access.WriteJSON(w, http.StatusOK, jwt.MapClaims{"access_token": "a", "token_type": "bearer", "id_token": text})
		}
	}))
	t.Cleanup(p.Close)
	return p
}

func overlay(claims, changes jwt.MapClaims) {
	for name, value := range changes {
		if claims[name] = value; value == nil {
			delete(claims, name)
		}
	}
}

func TestOIDCSignInAcceptsOnlyValidIDTokens(t *testing.T) {
	c, p := servertest.New(t), newMockProvider(t)
	node, _ := c.Node.NodeID()
	backend, err := local.Open(local.Config{
		Dir: t.TempDir(), Name: "test", Now: time.Now, Self: cluster.Identity{Cluster: c.Node.Cluster, Node: node, Incarnation: cluster.NewIncarnationID(), Name: "a"},
	})
	require.NoError(t, err)
	defer backend.Close()
	cfg := Config{API: http.NotFoundHandler(), Backend: backend, Identity: c.Identity, Now: time.Now, PublicURL: "https://ci.example.org"}
	cfg.OIDC.Issuer, cfg.OIDC.ClientID, cfg.OIDC.Groups = p.URL, "fleet", config.Groups{"dev": {"cluster.read"}}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	console := New(cfg)
	s, err := server.New(server.Config{Listen: l, Access: server.Access{Logins: console.VerifyLogin}, Routes: console.Routes()})
	require.NoError(t, err)
	s.Start()
	defer s.Close(context.Background())
	base := "http://" + l.Addr().String()

	// open loads a path in a new browser session. It follows redirects only between the daemon and the identity provider.
	open := func(path string) (answer *http.Response, page string) {
		jar, err := cookiejar.New(nil)
		require.NoError(t, err)
		browser := &http.Client{Jar: jar, Transport: &http.Transport{DisableKeepAlives: true}, CheckRedirect: func(r *http.Request, _ []*http.Request) error {
			if at := "http://" + r.URL.Host; at != base && at != p.URL {
				return http.ErrUseLastResponse
			}
			return nil
		}}
		answer, err = browser.Get(base + path)
		require.NoError(t, err)
		defer answer.Body.Close()
		body, err := io.ReadAll(answer.Body)
		require.NoError(t, err)
		return answer, string(body)
	}

	_, otherKey, err := ed25519.GenerateKey(nil)
	require.NoError(t, err)
	for name, tc := range map[string]struct {
		forgery
		refusal string
	}{
		"as it should be":       {},
		"one group as a string": {forgery: forgery{claims: jwt.MapClaims{"groups": "dev"}}},
		"groups in userinfo":    {forgery: forgery{claims: jwt.MapClaims{"groups": nil}, userinfo: jwt.MapClaims{"groups": []string{"dev"}}}},
		"wrong issuer":          {forgery{claims: jwt.MapClaims{"iss": "https://other.example.org"}}, "issued by a different provider"},
		"wrong audience":        {forgery{claims: jwt.MapClaims{"aud": "other"}}, "expected audience"},
		"for another client":    {forgery{claims: jwt.MapClaims{"aud": []string{"fleet", "other"}, "azp": "other"}}, "issued to another client"},
		"wrong state":           {forgery{state: "X"}, "has not begun this sign-in"},
		"wrong nonce":           {forgery{claims: jwt.MapClaims{"nonce": "other"}}, "nonce of another sign-in"},
		"no nonce":              {forgery{claims: jwt.MapClaims{"nonce": nil}}, "nonce of another sign-in"},
		"wrong key":             {forgery{key: otherKey}, "failed to verify signature"},
		"expired":               {forgery{claims: jwt.MapClaims{"exp": 1}}, "token is expired"},
		"no name":               {forgery{claims: jwt.MapClaims{"preferred_username": nil}}, "no usable claim"},
		"escapes in the name":   {forgery{claims: jwt.MapClaims{"preferred_username": "a\x1b[2J"}}, "no usable claim"},
		"no group":              {forgery{claims: jwt.MapClaims{"groups": nil}}, "FY-AUTH-034"},
		"too many groups":       {forgery{claims: jwt.MapClaims{"groups": nil, "_claim_names": jwt.MapClaims{"groups": "src1"}, "_claim_sources": jwt.MapClaims{"src1": jwt.MapClaims{}}}}, "there are too many"},
		"an unknown group":      {forgery{claims: jwt.MapClaims{"groups": []string{"<b>"}}}, "&lt;b&gt;"},
		"another's userinfo":    {forgery{claims: jwt.MapClaims{"groups": nil}, userinfo: jwt.MapClaims{"sub": "2", "groups": "dev"}}, "describes another person"},
	} {
		t.Run(name, func(t *testing.T) {
			p.set(tc.forgery)
			answer, page := open(startPath + "?next=" + url.QueryEscape("/console/audit?actor=a#top"))
			if tc.refusal == "" {
				require.Equal(t, http.StatusOK, answer.StatusCode, page)
				require.Equal(t, base+"/console/audit?actor=a#top", answer.Request.URL.String())
				return
			}
			require.Contains(t, []int{http.StatusUnauthorized, http.StatusForbidden}, answer.StatusCode)
			require.Contains(t, page, tc.refusal)
			require.NotContains(t, strings.Join(answer.Header["Set-Cookie"], " "), cookieName)
		})
	}
	p.set(forgery{})

	t.Run("a foreign redirect", func(t *testing.T) {
		for _, next := range []string{
			"https://example.org/console/", "//example.org/console/", `/\example.org`, "/console/../v1/runs", `/console/..\..\/example.org`, "/console/%2e%2e/x",
			"/console/signin?token=x", "javascript:1", `/console/#/../../\example.org`, "/console/#/../../\t/example.org", "/console/#/../signin?token=x",
			"/console/a%2Fb/../../v1/runs",
		} {
			answer, _ := open(startPath + "?next=" + url.QueryEscape(next))
			require.Equal(t, http.StatusBadRequest, answer.StatusCode, next)
		}
		answer, _ := open(startPath + "?challenge=" + strings.Repeat("a", 43) + "&port=" + url.QueryEscape("80@example.org"))
		require.Equal(t, http.StatusBadRequest, answer.StatusCode)
	})

	t.Run("behind a proxy the provider sends the browser to the public URL", func(t *testing.T) {
		r, err := http.NewRequest(http.MethodGet, base+startPath, nil)
		require.NoError(t, err)
		r.Header.Set("X-Forwarded-Host", "other.example.org")
		answer, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(r)
		require.NoError(t, err)
		require.NoError(t, answer.Body.Close())
		require.Contains(t, answer.Header.Get("Location"), url.QueryEscape(cfg.PublicURL+callbackPath))
		require.True(t, answer.Cookies()[0].Secure)
	})

	t.Run("a login's code is good only with its verifier", func(t *testing.T) {
		verifier := oauth2.GenerateVerifier()
		answer, _ := open(startPath + "?port=1&challenge=" + oauth2.S256ChallengeFromVerifier(verifier))
		to, err := answer.Location()
		require.NoError(t, err)
		api, err := client.New([]string{base})
		require.NoError(t, err)
		defer api.Close()
		code := to.Query().Get("code")
		_, err = api.Login(t.Context(), model.LoginRequest{Code: code, Verifier: oauth2.GenerateVerifier()})
		require.ErrorContains(t, err, "belongs to another login")
		_, err = console.VerifyLogin(t.Context(), code)
		require.ErrorContains(t, err, "expired or was revoked", "a code is no token")
		login, err := api.Login(t.Context(), model.LoginRequest{Code: code, Verifier: verifier})
		require.NoError(t, err)
		caller, err := console.VerifyLogin(t.Context(), login.Token)
		require.NoError(t, err)
		require.Equal(t, "user:alice", caller.String())
		require.Equal(t, []access.Permission{access.ClusterRead}, caller.Permissions())
	})

	t.Run("the provider is down", func(t *testing.T) {
		p.Close()
		answer, page := open(startPath)
		require.Equal(t, http.StatusBadGateway, answer.StatusCode)
		require.Contains(t, page, "<pre>forgeyard console</pre>")
	})
}
