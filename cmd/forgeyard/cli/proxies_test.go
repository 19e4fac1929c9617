// These tests run commands through HTTPS_PROXY, and against a reverse proxy with an ordinary certificate.

package cli

import (
	"encoding/pem"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/transport/pki"
)

func TestClientRefusesACAFileThatIsMalformedMixedOrForAnotherServer(t *testing.T) {
	front := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "{}") }))
	defer front.Close()
	ordinary := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: front.Certificate().Raw}))
	ofCluster, err := os.ReadFile(filepath.Join(authority(t), pki.CAFile))
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), "from-ci.crt")
	for name, c := range map[string]struct {
		host, authorities string
		code              int
		want              string
	}{
		"its authority":     {"127.0.0.1", ordinary, shell.ExitOK, ""},
		"saved on Windows":  {"127.0.0.1", "\ufeff" + strings.ReplaceAll(ordinary, "\n", "\r\n"), shell.ExitOK, ""},
		"another host name": {"localhost", ordinary, shell.ExitFailed, "not localhost"},
		"the cluster's":     {"127.0.0.1", string(ofCluster), shell.ExitFailed, "only a daemon itself"},
		"both":              {"127.0.0.1", ordinary + string(ofCluster), shell.ExitUsage, file},
		"an unset variable": {"127.0.0.1", "\n", shell.ExitUsage, file},
		"lost line breaks":  {"127.0.0.1", strings.ReplaceAll(ordinary, "\n", " "), shell.ExitUsage, file},
	} {
		require.NoError(t, os.WriteFile(file, []byte(c.authorities), 0o600))
		s := invoke(t, []string{strings.Replace(front.URL, "127.0.0.1", c.host, 1)}, nil, "run", "list", "--ca", file)
		require.Equal(t, c.code, s.code, "%s: %s", name, &s.err)
		require.Contains(t, s.err.String(), c.want, name)
	}
	s := invoke(t, []string{front.URL}, nil, "run", "list")
	require.Contains(t, s.err.String(), "with --ca or FORGEYARD_CA")
}

// tunnelTo returns an HTTP proxy that tunnels every authenticated request to the given address.
func tunnelTo(t *testing.T, address string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodConnect || r.Header.Get("Proxy-Authorization") == "" {
			w.WriteHeader(http.StatusProxyAuthRequired)
			return
		}
		far, err := net.Dial("tcp", address)
		if !assert.NoError(t, err) {
			return
		}
		near, _, err := http.NewResponseController(w).Hijack()
		if !assert.NoError(t, err) {
			return
		}
		_, _ = io.WriteString(near, "HTTP/1.1 200 OK\r\n\r\n")
		var copying sync.WaitGroup
		copying.Go(func() { _, _ = io.Copy(far, near); _ = far.Close() })
		copying.Go(func() { _, _ = io.Copy(near, far); _ = near.Close() })
		copying.Wait()
	}
}

func TestCommandsHonourHTTPSProxy(t *testing.T) {
	g := serveGuarded(t)
	proxy := httptest.NewServer(tunnelTo(t, strings.TrimPrefix(g.base, "https://")))
	defer proxy.Close()
	endpoint := strings.Replace(g.base, "127.0.0.1", "0.0.0.0", 1) // the same daemon, by an address that does not count as loopback
	// The daemon answers with this code because it does not recognize 0.0.0.0 as its own name. Seeing the
	// code proves that the request reached the daemon.
	const reached = "FY-API-007"
	withLogin := strings.Replace(proxy.URL, "//", "//ci:password@", 1)
	for _, c := range []struct{ proxy, except, authority, want string }{
		{withLogin, "", g.pki, reached},
		{withLogin, "", authority(t), "it is not trusted"},
		{proxy.URL, "", g.pki, "answered 407"},
		{proxy.URL, "0.0.0.0", g.pki, reached},
	} {
		t.Setenv("HTTPS_PROXY", c.proxy)
		t.Setenv("https_proxy", "")
		t.Setenv("NO_PROXY", c.except)
		t.Setenv("no_proxy", "")
		s := invoke(t, []string{endpoint}, nil, "run", "list", "--ca", filepath.Join(c.authority, pki.CAFile))
		require.Contains(t, s.err.String(), c.want)
		require.NotContains(t, s.err.String(), "password")
	}
}
