// This file tests the requests that come through the console's public name.

package server

import (
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/visitor"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server/servertest"
)

const publicName = "console.example.org"

// servePublic starts an API server with a public domain name, and returns a function that sends it a request.
// The function returns the client address that the server saw, or the error code if the request failed.
func servePublic(t *testing.T, c *servertest.Cluster, public PublicName) func(host, mark, token string) string {
	whereFrom := route("GET", "/x", func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, visitor.Of(r.Context())) })
	whereFrom.Permission = access.RunRead
	now := time.Now() // The clock is frozen, so that the rate limit does not refill during a slow test.
	_, base, _ := serve(t, Config{
		Access: Access{Identity: c.Identity, Tokens: c.Tokens, Public: public}, Routes: []access.Route{whereFrom}, Now: func() time.Time { return now },
	})
	client := c.Client(t, nil)
	return func(host, mark, token string) string {
		resp, body := send(t, client, "GET", strings.Replace(base, "http", "https", 1)+"/x", func(r *http.Request) {
			r.Host = host
			r.Header.Set("Authorization", "Bearer "+token)
			r.Header.Set("X-Forwarded-For", "203.0.113.7")
			if mark != "" {
				r.Header.Set(access.VisitorHeader, mark)
			}
		})
		if resp.StatusCode != http.StatusOK {
			return problem(t, body).Code
		}
		return body
	}
}

func TestForwardedHeadersAreTrustedOnlyFromConfiguredProxies(t *testing.T) {
	c := servertest.New(t)
	off := servePublic(t, c, PublicName{})
	open := servePublic(t, c, PublicName{Name: publicName, Key: "key"})
	listed := servePublic(t, c, PublicName{Name: publicName, Key: "key", Addresses: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}})
	const noAddress = "invalid IP"
	for _, row := range []struct{ host, mark, off, open, listed string }{
		{publicName, "key 203.0.113.7", errNoPublicName.Code, "203.0.113.7", "203.0.113.7"},
		{"Console.example.org.:8443", "key 203.0.113.7", errNoPublicName.Code, "203.0.113.7", "203.0.113.7"},
		{publicName, "key 2001:db8::1", errNoPublicName.Code, "2001:db8::1", errUnlisted.Code},
		{publicName, "key 127.0.0.1", errNoPublicName.Code, "127.0.0.1", errUnlisted.Code},
		{publicName, "key", errNoPublicName.Code, noAddress, errUnlisted.Code},
		{publicName, "wrong 203.0.113.7", errNoPublicName.Code, noAddress, errUnlisted.Code},
		{"localhost", "key 203.0.113.7", errNoPublicName.Code, errNoPublicName.Code, errNoPublicName.Code},
		{"localhost", "", noAddress, noAddress, noAddress},
		{publicName, "", errHost.Code, errHost.Code, errHost.Code},
	} {
		token := c.Token(t, nil)
		got := []string{off(row.host, row.mark, token), open(row.host, row.mark, token), listed(row.host, row.mark, token)}
		require.Equal(t, []string{row.off, row.open, row.listed}, got, "%s with %q", row.host, row.mark)
	}
}

func TestTokenGuessingIsRateLimitedForEachVisitor(t *testing.T) {
	c := servertest.New(t)
	ask, token := servePublic(t, c, PublicName{Name: publicName, Key: "key"}), c.Token(t, nil)
	for i := range visitor.Burst {
		require.Equal(t, "FY-AUTH-002", ask(publicName, "key 192.0.2.1", fmt.Sprint("guess", i)))
		require.Equal(t, "FY-AUTH-002", ask(publicName, fmt.Sprint("wrong 192.0.2.", 100+i), fmt.Sprint("guess", i)))
	}
	require.Equal(t, errGuessing.Code, ask(publicName, "key 192.0.2.1", token))
	require.Equal(t, errGuessing.Code, ask(publicName, "wrong 192.0.2.200", "guess"), "a forged address gives no new allowance")
	require.Equal(t, "192.0.2.2", ask(publicName, "key 192.0.2.2", token))
	require.Equal(t, "FY-AUTH-002", ask("localhost", "", "guess"), "the API's own port has no limit")
}
