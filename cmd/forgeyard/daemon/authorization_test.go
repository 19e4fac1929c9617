// This file calls every route that the daemon mounts as every kind of caller, and compares the results with a reviewed
// table.

package daemon

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/access/token"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server/servertest"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// callerKinds returns the kinds of caller, which are the columns of the authorization table.
func callerKinds() []string {
	return []string{"none", "read", "submit", "cancel", "manage", "admin", "agent", "node"}
}

// visitors sends requests as each kind of caller.
type visitors struct {
	cluster *servertest.Cluster
	base    string
	clients map[string]*http.Client
	tokens  map[string]string
	// forwarded makes each request look as if it had been sent to the console's public domain and forwarded by a host's proxy.
	forwarded bool
}

var testName = server.PublicName{Name: "console.example.org", Key: "key"}

// started returns a running daemon with every module. It has no database, because mounting the routes needs none.
func started(t *testing.T, c *servertest.Cluster) *Daemon {
	t.Helper()
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	require.NoError(t, err)
	out := Outside{Logger: slog.New(slog.DiscardHandler), Now: time.Now, Identity: c.Identity, Cluster: conn, Polling: true}
	out.Agents, err = net.ListenPacket("udp", "127.0.0.1:0")
	require.NoError(t, err)
	out.API, err = net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	out.Actors.AllowCrash = true
	cfg := config.Default()
	cfg.DataDir, cfg.CAS.URL = t.TempDir(), "file://"+t.TempDir()
	cfg.Cluster.Mode, cfg.Cluster.Name, cfg.Cluster.NodeID, cfg.Cluster.Advertise = config.Distributed, "test", "node-a", conn.LocalAddr().String()
	cfg.Postgres.App = config.InlineDSN("host=" + t.TempDir())
	require.NoError(t, os.MkdirAll(cfg.IdentityDir(), 0o700))
	d := New(cfg, Start{Bootstrap: true}, out)
	t.Cleanup(func() { require.NoError(t, d.Stop(context.Background())) })
	require.NoError(t, d.Start(t.Context()))
	return d
}

// mounted returns a server with the daemon's routes, whose handlers only report that they were reached.
func mounted(t *testing.T) (*server.Server, visitors) { return mountedWith(t, func(*server.Access) {}) }

func mountedWith(t *testing.T, change func(*server.Access)) (*server.Server, visitors) {
	t.Helper()
	c := servertest.New(t)
	shared, private := started(t, c).api.Routes()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	bare, err := server.New(server.Config{Listen: l})
	require.NoError(t, err)
	probes, _ := bare.Routes()
	shared = shared[len(probes):] // Drop the built-in routes at the start of the list, because each new server adds them itself.
	reached := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) })
	for _, list := range [][]access.Route{shared, private} {
		for i := range list {
			list[i].Handler, list[i].Scope = reached, nameFixed(list[i].Scope)
		}
	}
	callers := server.Access{Identity: c.Identity, Tokens: c.Tokens, Public: testName}
	change(&callers)
	s, err := server.New(server.Config{Listen: l, Routes: shared, Private: private, Access: callers})
	require.NoError(t, err)
	s.Start()
	t.Cleanup(func() { require.NoError(t, s.Close(context.Background())) })

	v := visitors{cluster: c, base: "https://" + l.Addr().String(), clients: map[string]*http.Client{}, tokens: map[string]string{}}
	shown := map[string]pki.Subject{"admin": {Kind: pki.KindAdmin, ID: "alice"}, "agent": {Kind: pki.KindAgent, ID: "a1"}, "node": c.Node}
	held := map[string][]access.Permission{
		"read": {access.RunRead, access.ClusterRead}, "submit": {access.RunSubmit}, "cancel": {access.RunCancel}, "manage": {access.ClusterManage},
	}
	for _, kind := range callerKinds() {
		var own *tls.Certificate
		if subject, ok := shown[kind]; ok {
			own = servertest.Certificate(t, c.CA, subject, pki.Validity{})
		}
		v.clients[kind] = c.Client(t, own)
		if permissions := held[kind]; permissions != nil {
			v.tokens[kind] = c.Token(t, func(claims *token.Claims) { claims.Subject, claims.Permissions = kind, permissions })
		}
	}
	return s, v
}

// ask returns "yes" if the request reached the handler, and otherwise the HTTP status.
func (v visitors) ask(t *testing.T, kind string, r access.Route) string {
	t.Helper()
	path := regexp.MustCompile(`\{[^}]*\}`).ReplaceAllString(strings.TrimSuffix(r.Pattern, "{$}"), "x")
	req, err := http.NewRequest(r.Method, v.base+path, nil)
	require.NoError(t, err)
	if v.tokens[kind] != "" {
		req.Header.Set("Authorization", "Bearer "+v.tokens[kind])
	}
	if v.forwarded {
		req.Host = testName.Name
		req.Header.Set(access.VisitorHeader, testName.Key+" 127.0.0.1")
		req.Header.Set("X-Forwarded-For", "127.0.0.1")
	}
	resp, err := v.clients[kind].Do(req)
	require.NoError(t, err)
	_, err = io.Copy(io.Discard, resp.Body)
	require.NoError(t, err)
	require.NoError(t, resp.Body.Close())
	if resp.StatusCode < 300 {
		return "yes"
	}
	return fmt.Sprint(resp.StatusCode)
}

func TestPublicHostnameAuthorizesOnlyByToken(t *testing.T) {
	s, direct := mounted(t)
	_, open := mountedWith(t, func(a *server.Access) { a.Identity, a.Tokens = nil, nil })
	open.base = strings.Replace(open.base, "https", "http", 1)
	public, openPublic := direct, open
	public.forwarded, openPublic.forwarded = true, true
	shared, private := s.Routes()
	trusted := 0
	for _, r := range append(shared, private...) {
		anonymous := direct.ask(t, "none", r)
		require.Equal(t, anonymous, public.ask(t, "none", r), r.Pattern)
		require.Equal(t, anonymous, public.ask(t, "admin", r), "%s with an admin certificate", r.Pattern)
		require.Equal(t, anonymous, openPublic.ask(t, "none", r), "%s on an API that trusts loopback", r.Pattern)
		require.Equal(t, direct.ask(t, "read", r), public.ask(t, "read", r), "%s with a token", r.Pattern)
		if open.ask(t, "none", r) != anonymous {
			trusted++
		}
	}
	require.Greater(t, trusted, len(shared)/2, "the second API does not trust loopback")
}

func TestEveryRouteAdmitsOnlyTheCallersInTheAuthorizationTable(t *testing.T) {
	s, v := mounted(t)
	shared, private := s.Routes()
	var got []string
	for _, r := range append(shared, private...) {
		permission := string(r.Permission)
		if r.Permission == access.Public {
			permission = "public"
		}
		row := []string{r.Method, r.Pattern, permission}
		for _, kind := range callerKinds() {
			row = append(row, v.ask(t, kind, r))
		}
		got = append(got, strings.Join(row, " "))
	}
	slices.Sort(got)
	require.Equal(t, reviewed(t), got, "testdata/authorization.txt is written by hand: decide who may, then add the row")
}

// reviewed reads the expected authorization table from testdata, ignoring comments and the amount of white space.
func reviewed(t *testing.T) []string {
	t.Helper()
	files, err := filepath.Glob("testdata/authorization*.txt")
	require.NoError(t, err)
	return rowsOf(t, slices.DeleteFunc(files, func(file string) bool { return file == scopesFile })...)
}

func rowsOf(t *testing.T, files ...string) []string {
	t.Helper()
	var text []byte
	for _, file := range files {
		more, err := os.ReadFile(file)
		require.NoError(t, err)
		text = append(append(text, more...), '\n')
	}
	var rows []string
	for line := range strings.Lines(string(text)) {
		if fields := strings.Fields(line); len(fields) > 0 && fields[0] != "#" {
			rows = append(rows, strings.Join(fields, " "))
		}
	}
	slices.Sort(rows)
	return rows
}
