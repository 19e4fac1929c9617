// This test checks that the client respects GitHub's documented rate limits.

package forge

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
)

// inMemory is an HTTP transport that answers requests without a network.
type inMemory http.HandlerFunc

func (h inMemory) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h(w, r)
	answer := w.Result()
	answer.Request = r
	return answer, nil
}

func TestGitHubAppRateLimitsAreRespected(t *testing.T) {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), "app.pem")
	require.NoError(t, os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)}), 0o600))
	synctest.Test(t, func(t *testing.T) {
		refusals := 0
		f, err := New(config.Forge{Kind: config.GitHubForge, APIURL: "http://api.test", AppID: 1, AppKey: config.SecretRef{Source: config.FromFile, Name: file}}, inMemory(func(w http.ResponseWriter, r *http.Request) {
			switch {
			case strings.HasPrefix(r.URL.Path, "/repos/busy/a/statuses"):
				refusals++
				http.Error(w, `{"message": "You have exceeded a secondary rate limit."}`, http.StatusForbidden)
			case strings.HasPrefix(r.URL.Path, "/repos/calm/secret/"):
				http.Error(w, `{"message": "Resource not accessible by integration"}`, http.StatusForbidden)
			default: // Issue a token that expires immediately, so that the client cannot cache it.
				fmt.Fprintf(w, `{"id": 7, "token": "t", "expires_at": %q}`, time.Now().Format(time.RFC3339))
			}
		}), time.Now)
		require.NoError(t, err)
		send := func(repo string) error { return f.API.SetStatus(t.Context(), repo, "c", Status{}) }
		for i, pause := range []time.Duration{time.Minute, 2 * time.Minute} {
			var limited *RateLimited
			for range 2 {
				require.ErrorAs(t, send("busy/a"), &limited)
			}
			require.Equal(t, pause, limited.For)
			require.Equal(t, i+1, refusals)
			require.NoError(t, send("calm/a"), "another installation")
			_, err = f.Remote(t.Context(), "busy/a")
			require.NoError(t, err, "a token for fetching")
			<-time.After(pause)
		}
		require.ErrorContains(t, send("calm/secret"), "not accessible")
		sent := 0
		for began := time.Now(); time.Since(began) < time.Minute; sent++ {
			require.NoError(t, send("calm/a"))
		}
		require.InDelta(t, 75, sent, 5)
	})
}
