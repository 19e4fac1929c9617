// These tests cover signing in with a token in the form, at the console's public name.

package console

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/access/token"
	"github.com/forgeyard/forgeyard/cluster/local"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/visitor"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server/servertest"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/pki"
)

const (
	formName  = "console.example.org"
	formPath  = "/console/signin"
	askedPage = "/console/audit?actor=me#top"
)

// transcript collects the daemon's log, its audit records and its answers.
type transcript struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (s *transcript) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.Write(b)
}

func (s *transcript) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.String()
}

func (s *transcript) Record(_ context.Context, r cluster.AuditRecord) error {
	_, err := fmt.Fprintln(s, r.Actor, r.Action, r.Outcome, r.Target, r.Detail)
	return err
}

type formSite struct {
	t          *testing.T
	base       string
	browser    *http.Client
	personal   string // a token that may open the console
	forCI      string
	keyRemoved atomic.Bool
	seen       transcript
}

func newFormSite(t *testing.T) *formSite {
	c, now := servertest.New(t), time.Now()
	frozen := func() time.Time { return now } // The limit on guesses must not refill during a slow test.
	node, _ := c.Node.NodeID()
	backend, err := local.Open(local.Config{
		Dir: t.TempDir(), Name: "test", Protocol: fsm.VersionRange{Min: 1, Max: uint32(fsm.LatestFeature())}, Now: time.Now,
		Self: cluster.Identity{Cluster: c.Node.Cluster, Node: node, Incarnation: cluster.NewIncarnationID(), Name: "a"},
	})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, backend.Close()) })
	with := func(p access.Permission) string {
		return c.Token(t, func(claims *token.Claims) { claims.Subject, claims.Permissions = "alice", []access.Permission{p} })
	}
	// The browser has an admin's certificate, which must not make up for a wrong token.
	admin := servertest.Certificate(t, c.CA, pki.Subject{Kind: pki.KindAdmin, ID: "admin"}, pki.Validity{})
	f := &formSite{t: t, browser: c.Client(t, admin), personal: with(access.ClusterRead), forCI: with(access.EnvDeploy)}
	f.browser.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	logger := slog.New(slog.NewTextHandler(&f.seen, &slog.HandlerOptions{Level: slog.LevelDebug}))
	pages := New(Config{
		API: http.NotFoundHandler(), Backend: backend, Identity: c.Identity, Now: frozen, Logger: logger,
		TrustsKey: func(string) bool { return !f.keyRemoved.Load() },
	})
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	s, err := server.New(server.Config{
		Listen: l, Routes: pages.Routes(), Now: frozen, Logger: logger, Audit: &f.seen,
		Access: server.Access{Identity: c.Identity, Tokens: c.Tokens, Public: server.PublicName{Name: formName, Key: "key"}},
	})
	require.NoError(t, err)
	s.Start()
	t.Cleanup(func() {
		require.NoError(t, s.Close(context.Background()))
		for _, secret := range []string{f.personal, f.forCI} {
			require.NotContains(t, f.seen.String(), secret[strings.LastIndex(secret, "."):][:20])
		}
	})
	f.base = "https://" + l.Addr().String()
	return f
}

// send sends a request as a host's proxy forwards it from the console's own page. header overrides that, and a nil value removes a line.
func (f *formSite) send(method, path string, form url.Values, header http.Header) (*http.Response, string) {
	f.t.Helper()
	req, err := http.NewRequest(method, f.base+path, strings.NewReader(form.Encode()))
	require.NoError(f.t, err)
	req.Header = http.Header{
		"Content-Type": {"application/x-www-form-urlencoded"}, "Origin": {"https://" + formName}, "Sec-Fetch-Site": {"same-origin"},
		access.VisitorHeader: {"key 203.0.113.7"},
	}
	if maps.Copy(req.Header, header); req.Header[access.VisitorHeader] != nil {
		req.Host = formName
	}
	resp, err := f.browser.Do(req)
	require.NoError(f.t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	require.NoError(f.t, err)
	fmt.Fprintln(&f.seen, resp.Header, string(body))
	return resp, string(body)
}

func (f *formSite) signIn(text, next string, header http.Header) (*http.Response, string) {
	f.t.Helper()
	return f.send(http.MethodPost, formPath, url.Values{"username": {text}, "password": {text}, "next": {next}}, header)
}

func TestTokenFormBeginsASessionThatEndsWithTheToken(t *testing.T) {
	f := newFormSite(t)
	resp, _ := f.signIn("\ufeff "+f.personal[:30]+"\r\n"+f.personal[30:]+"\n", askedPage, nil)
	require.Equal(t, http.StatusSeeOther, resp.StatusCode)
	require.Equal(t, askedPage, resp.Header.Get("Location"))
	require.Contains(t, f.seen.String(), "alice session.signin accepted session/")
	cookie := resp.Cookies()[0]
	require.True(t, cookie.Secure && cookie.HttpOnly)
	session := http.Header{"Cookie": {cookie.Name + "=" + cookie.Value}}
	resp, _ = f.send(http.MethodGet, "/console/audit", nil, session)
	require.Equal(t, http.StatusOK, resp.StatusCode)

	f.keyRemoved.Store(true)
	resp, page := f.send(http.MethodGet, "/console/audit", nil, session)
	require.Equal(t, http.StatusUnauthorized, resp.StatusCode)
	require.Contains(t, page, `autocomplete="current-password"`)

	for _, next := range []string{"", "https://example.org/console/", "//example.org", "/console/../v1/tokens"} {
		resp, _ = f.signIn(f.personal, next, nil)
		require.Equal(t, "/console/", resp.Header.Get("Location"), next)
	}
}

func TestTokenFormRefusesAnotherOrigin(t *testing.T) {
	f := newFormSite(t)
	for _, header := range []http.Header{
		{"Origin": {"https://other.test"}, "Sec-Fetch-Site": {"cross-site"}},
		{"Origin": {"https://shop.example.org"}, "Sec-Fetch-Site": {"same-site"}},
		{"Origin": {"https://other.test"}, "Sec-Fetch-Site": nil},
		{"Origin": {"null"}, "Sec-Fetch-Site": nil},
	} {
		resp, page := f.signIn(f.personal, "", header)
		require.Equal(t, http.StatusForbidden, resp.StatusCode, header)
		require.Contains(t, page, "FY-API-008")
		require.Empty(t, resp.Cookies())
	}
}

func TestTokenFormRefusesWrongTokensAndKeepsTheAskedPage(t *testing.T) {
	f := newFormSite(t)
	for text, status := range map[string]int{
		"": http.StatusUnauthorized, f.personal[:len(f.personal)-4]: http.StatusUnauthorized, f.forCI: http.StatusForbidden,
	} {
		for _, header := range []http.Header{nil, {access.VisitorHeader: nil}} {
			resp, page := f.signIn(text, askedPage, header)
			require.Equal(t, status, resp.StatusCode)
			require.Contains(t, page, `name="next" value="`+askedPage+`"`)
			require.Empty(t, resp.Cookies())
		}
	}
	resp, _ := f.send(http.MethodPost, formPath+"?password="+f.personal, nil, nil)
	require.Equal(t, http.StatusUnauthorized, resp.StatusCode, "a token in the URL does not count")
}

func TestTokenFormSharesTheLimitOnGuessesWithTheAPI(t *testing.T) {
	f := newFormSite(t)
	for i := range visitor.Burst {
		resp, _ := f.signIn(fmt.Sprint("wrong", i), "", nil)
		require.Equal(t, http.StatusUnauthorized, resp.StatusCode)
	}
	resp, page := f.signIn(f.personal, "", nil)
	require.Equal(t, http.StatusTooManyRequests, resp.StatusCode)
	require.Contains(t, page, "FY-AUTH-041")
	resp, _ = f.send(http.MethodGet, "/console/audit", nil, http.Header{"Authorization": {"Bearer another"}})
	require.Equal(t, http.StatusTooManyRequests, resp.StatusCode)
	resp, _ = f.signIn(f.personal, "", http.Header{access.VisitorHeader: {"key 203.0.113.8"}})
	require.Equal(t, http.StatusSeeOther, resp.StatusCode)
}

func TestSignInLeadsBackToTheFormThatWasSent(t *testing.T) {
	f := newFormSite(t)
	const form = "/console/act/stop?page=P"
	for referer, next := range map[string]string{form: form, "//example.org/": "", "/v1/tokens": ""} {
		header := http.Header{"Referer": {"https://fleet.test" + referer}}
		_, page := f.send(http.MethodPost, "/console/act/stop", nil, header)
		require.Contains(t, page, `name="next" value="`+next+`"`)
	}
}
