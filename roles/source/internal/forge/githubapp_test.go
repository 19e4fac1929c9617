// This file tests how a GitHub App gets and renews its tokens.

package forge

import (
	"crypto/rand"
	"crypto/rsa"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestAppRenewsItsTokenAndFindsANewInstallation(t *testing.T) {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	require.NoError(t, err)
	now, installed, issued := time.Date(2027, 1, 1, 0, 0, 0, 5e8, time.UTC), 7, 0
	clock := func() time.Time { return now }
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, err := jwt.Parse(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "),
			func(*jwt.Token) (any, error) { return &key.PublicKey, nil },
			jwt.WithIssuer("42"), jwt.WithIssuedAt(), jwt.WithExpirationRequired(), jwt.WithTimeFunc(clock))
		assert.NoError(t, err)
		switch r.Method + " " + r.URL.Path {
		case "GET /repos/acme/shop/installation":
			fmt.Fprintf(w, `{"id": %d}`, installed)
		case fmt.Sprintf("POST /app/installations/%d/access_tokens", installed):
			issued++
			fmt.Fprintf(w, `{"token": "t%d", "expires_at": %q}`, issued, now.Add(time.Hour).Format(time.RFC3339))
		default:
			http.NotFound(w, r)
		}
	}))
	defer server.Close()
	app := &gitHubApp{
		id: 42, key: key, now: clock, transport: server.Client().Transport,
		url: server.URL + "/", installations: map[string]*installation{},
	}
	requireToken := func(after time.Duration, want string) {
		t.Helper()
		now = now.Add(after)
		token, err := app.token(t.Context(), "acme/shop")
		require.NoError(t, err)
		require.Equal(t, want, token)
	}
	requireToken(0, "t1")
	requireToken(58*time.Minute, "t1")
	requireToken(time.Minute, "t2")

	now, installed = now.Add(time.Hour), 8
	_, err = app.token(t.Context(), "acme/shop")
	require.Error(t, err)
	require.False(t, NotFound(err), "a caller would take its pull request for closed")
	requireToken(0, "t3")
}
