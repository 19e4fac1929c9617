//go:build e2e

// This file tests the API over TLS: a certificate with host names for ordinary clients, and the revocation of an admin.

package cli

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
	"github.com/forgeyard/forgeyard/transport/pki"
)

func TestAPICertificateIsRenewedAndAdminCertificateRevoked(t *testing.T) {
	exe := product(t)
	dir := filepath.Join(filepath.Dir(exe), "pki")
	forgeyard := func(exit int, args ...string) outcome {
		t.Helper()
		got := command(t, exe, environment(), args...)
		require.Equal(t, exit, got.code, "%v: %s", args, got.stderr)
		return got
	}
	forgeyard(0, "pki", "init")
	forgeyard(0, "pki", "issue", "admin", "oncall")
	forgeyard(2, "pki", "issue", "api", "--host", "https://ci.example.org")
	forgeyard(0, "pki", "issue", "api", "--host", "ci.example.org", "--host", "127.0.0.1", "--days", "5")
	ca, err := pki.LoadAuthority(dir)
	require.NoError(t, err)
	s := siteOf(t, exe, ca, cluster.NewNodeID())
	s.use(pgtest.New(t))
	daemon := s.start(t, "--bootstrap", "--api-tls", "true", "--api-cert", "file:"+dir+"/api/api.crt", "--api-key", "file:"+dir+"/api/api.key")
	daemon.logged("the API certificate expires soon")

	roots := x509.NewCertPool()
	authority, err := os.ReadFile(filepath.Join(dir, pki.APICAFile))
	require.NoError(t, err)
	require.True(t, roots.AppendCertsFromPEM(authority))
	admin, err := tls.LoadX509KeyPair(dir+"/oncall/admin.crt", dir+"/oncall/admin.key")
	require.NoError(t, err)
	get := func(name, path string) (*http.Response, error) {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+s.HTTP+path, nil)
		require.NoError(t, err)
		req.Host = name
		standard := &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: roots, ServerName: name, Certificates: []tls.Certificate{admin}}}
		return (&http.Client{Transport: standard, Timeout: commandBound}).Do(req)
	}
	var first *x509.Certificate
	eventually(t, "a standard client verifies the host name", func() bool {
		resp, err := get("ci.example.org", "/readyz")
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		first = resp.TLS.PeerCertificates[0]
		return resp.StatusCode == http.StatusOK
	})
	_, err = get("other.example.org", "/readyz")
	require.ErrorContains(t, err, "not other.example.org")

	forgeyard(0, "pki", "renew", dir+"/api/api.crt")
	stream, err := get("127.0.0.1", "/v1/events")
	require.NoError(t, err)
	defer stream.Body.Close()
	require.Equal(t, http.StatusOK, stream.StatusCode)
	require.True(t, stream.TLS.PeerCertificates[0].NotAfter.After(first.NotAfter), "the renewed certificate is served")

	asAdmin := func(args string) []string {
		return strings.Fields(args + " --endpoint https://" + s.HTTP + " --ca pki/ca.crt --cert pki/oncall/admin.crt --cert-key pki/oncall/admin.key")
	}
	forgeyard(0, asAdmin("pki revoke admin oncall --yes")...)
	_, err = io.Copy(io.Discard, stream.Body)
	require.NoError(t, err, "the daemon ends the stream")
	require.Contains(t, forgeyard(7, asAdmin("cluster status")...).stderr, pki.ErrRevoked.Code)

	require.Contains(t, forgeyard(2, "cluster", "add", s.Cert, "--token-file", s.Key).stderr, "--api-token-file")
}
