// This file tests what clients can access through each domain, connection and static path. It also tests the limits on headers.

package proxy

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const challengePath = "/.well-known/acme-challenge/"

func twoSites(t *testing.T) *Proxy {
	dir := t.TempDir()
	for _, name := range []string{
		"shop/2/public/index.html", "shop/2/public/.env", "shop/2/public/docs/index.html", "shop/2/public/empty/a.txt", "shop/2/assets/new.js", "shop/2/private.txt",
		"shop/1/assets/old-3f9a1c0e.js", "shop/1/assets/customers.csv",
		"blog/1/index.html", "blog/1/service.yaml",
	} {
		require.NoError(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755))
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(name), 0o644))
	}
	require.NoError(t, os.Symlink("../private.txt", filepath.Join(dir, "shop/2/public/up")))
	require.NoError(t, os.Symlink(filepath.Join(dir, "blog/1/index.html"), filepath.Join(dir, "shop/2/public/out")))
	root, err := os.OpenRoot(dir)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, root.Close()) })
	h := New(Config{Files: root})
	h.Apply(tableOfTwoSites())
	return h
}

func tableOfTwoSites() routes.Table {
	return routes.Table{
		"shop/production": {
			Route:   routes.Route{Static: []routes.Mount{{Prefix: "/assets/", Folder: "assets", Revisions: []string{"shop/2", "shop/1"}}, {Prefix: "/", Folder: "public", Revisions: []string{"shop/2"}}}},
			Domains: []wire.Domain{{Name: "shop.test", TLS: model.TLSAuto, Thumbprint: "print"}, {Name: "www.shop.test", TLS: model.TLSAuto}},
		},
		"blog/production": {Route: routes.Route{Static: []routes.Mount{{Prefix: "/", Folder: ".", Revisions: []string{"blog/1"}}}}, Domains: []wire.Domain{{Name: "*.shop.test", TLS: model.TLSNone}}},
	}
}

func TestRequestReachesOnlyItsOwnSite(t *testing.T) {
	h := twoSites(t)
	for _, c := range []struct {
		sni, host, path string
		status          int
		body            string
	}{
		{"shop.test", "SHOP.test.:443", "/", 200, "shop/2/public/index.html"},
		{"shop.test", "www.shop.test", "/docs/", 200, "shop/2/public/docs/index.html"},
		{"shop.test", "shop.test", "/docs", 301, ""},
		{"shop.test", "shop.test", "/assets/old-3f9a1c0e.js", 200, "shop/1/assets/old-3f9a1c0e.js"},
		{"shop.test", "shop.test", "/assets/customers.csv", 404, ""},
		{"", "blog.shop.test", "/", 200, "blog/1/index.html"},
		{"", "a.blog.shop.test", "/", 404, ""},
		{"shop.test", "blog.shop.test", "/", 421, ""},
		{"shop.test", "unknown.test", "/", 404, ""},
		{"", "shop.test", "/", 503, "this name has no certificate yet\n"},
		{"", "shop.test", challengePath + "a-B_1", 200, "a-B_1.print"},
		{"", "shop.test", challengePath + "%3Cscript%3E", 404, ""},
		{"", "blog.shop.test", challengePath + "a", 404, ""},
		{"", "blog.shop.test", "/service.yaml", 404, ""},
		{"shop.test", "shop.test", "/empty/", 404, ""},
		{"shop.test", "shop.test", "/.env", 404, ""},
		{"shop.test", "shop.test", "/up", 404, ""},
		{"shop.test", "shop.test", "/out", 404, ""},
		{"shop.test", "shop.test", "/../private.txt", 404, ""},
		{"shop.test", "shop.test", "/assets/%2e%2e%2fprivate.txt", 404, ""},
		{"shop.test", "shop.test", "//docs", 404, ""},
	} {
		req, w := httptest.NewRequest(http.MethodGet, c.path, nil), httptest.NewRecorder()
		if req.Host = c.host; c.sni != "" {
			req.TLS = &tls.ConnectionState{ServerName: c.sni}
		}
		h.Handler(routes.HTTPPort).ServeHTTP(w, req)
		require.Equal(t, c.status, w.Code, "%+v", c)
		if c.body != "" {
			require.Equal(t, c.body, w.Body.String())
		}
	}
}

func TestStaticFilesSupportETagsAndRangeRequests(t *testing.T) {
	router := twoSites(t).environment("shop/production")
	ask := func(name, value string) *httptest.ResponseRecorder {
		req, w := httptest.NewRequest(http.MethodGet, "/assets/new.js", nil), httptest.NewRecorder()
		req.Header.Set(name, value)
		router.ServeHTTP(w, req)
		return w
	}
	part := ask("Range", "bytes=0-3")
	require.Equal(t, "shop", part.Body.String())
	require.Contains(t, part.Header().Get("Content-Type"), "javascript")
	require.Equal(t, http.StatusNotModified, ask("If-None-Match", part.Header().Get("ETag")).Code)
}

// pipes is an in-memory listener, so that tests can use virtual time.
type pipes chan net.Conn

func (p pipes) Accept() (net.Conn, error) {
	if conn, open := <-p; open {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (pipes) Close() error   { return nil }
func (pipes) Addr() net.Addr { return &net.TCPAddr{} }

func TestSlowAndOversizedHeadersAreCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for portName, sent := range map[routes.PortName]map[string]time.Duration{
			routes.HTTPPort: {
				"GET / HTTP/1.1\r\nHost: a":                                     10 * time.Second,
				"GET / HTTP/1.1\r\nA: " + strings.Repeat("a", 70<<10):           0,
				"GET / HTTP/1.1\r\n" + strings.Repeat("A: a\r\n", 501) + "\r\n": 0,
			},
			routes.HTTPSPort: {"\x16\x03\x01": 10 * time.Second},
		} {
			listener := make(pipes)
			s := New(Config{}).Serve(listener, portName)
			for text, limit := range sent {
				ours, theirs := net.Pipe()
				listener <- theirs
				go func() { _, _ = io.WriteString(ours, text) }()
				began := time.Now()
				answer, _ := io.ReadAll(ours)
				require.InDelta(t, limit, time.Since(began), float64(time.Second))
				require.Equal(t, limit == 0, strings.Contains(string(answer), " 431 "))
			}
			close(listener)
			s.Close()
			s.Drain(context.Background(), 0)
		}
	})
}
