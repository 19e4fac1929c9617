//go:build e2e

// This file sets up the workload for an upgrade: a repository with builds, a live service, and a service token.

package faults

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
)

const shopProgram = `import http.server, os
class Shop(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200); self.end_headers()
        self.wfile.write(f"{open('page').read()} {os.getpid()}".encode())
http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Shop).serve_forever()
`

const shopBuild = `jobs:
  package: {run: "mkdir dist && cp shop.py page service.yaml dist/", outputs: [{name: app, path: dist}]}
release: [{project: shop, files: [package/app], promote: stable}]
`

type shop struct {
	operator
	checkout, port, token string
	builds                int
}

// openShop sets up the example application "shop" through the CLI, and waits until the first pushed commit is live.
func openShop(o operator) *shop {
	s := &shop{operator: o, checkout: o.t.TempDir()}
	free, err := net.Listen("tcp", "127.0.0.11:0")
	require.NoError(o.t, err)
	_, s.port, _ = net.SplitHostPort(free.Addr().String())
	require.NoError(o.t, free.Close())
	s.git("init", "-q", "--bare", "-b", "main", filepath.Join(o.GitDir(), "shop.git"))
	s.git("init", "-q", "-b", "main")
	s.write("shop.py", shopProgram)
	s.write(".forgeyard.yaml", shopBuild)
	s.write("service.yaml", "run: [python3, shop.py]\nhealth: {http: /, steady: 200ms}\ndrain: 1s\n")
	o.run("repo", "add", "local", "shop", "--release", "main=shop/stable")
	for _, h := range o.Hosts() {
		o.insist("host", "label", h.Name, "env=production")
	}
	o.run("env", "set", s.write("production.yaml", "name: shop/production\nhosts: [env=production]\nfollow: shop/stable\nrollout: {watch: 0s}\nlisten: "+s.port))
	secret := filepath.Join(o.t.TempDir(), "token")
	o.run("token", "create", "shop-ci", "--permission", "env.read:shop", "--out", secret, "--endpoint", "unix://"+filepath.Join(o.Nodes()[0].DataDir(), "admin.sock"))
	text, err := os.ReadFile(secret)
	require.NoError(o.t, err)
	s.token = strings.TrimSpace(string(text))
	s.ship("before")
	return s
}

func (s *shop) write(name, text string) string {
	path := filepath.Join(s.checkout, name)
	require.NoError(s.t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func (s *shop) git(args ...string) {
	cmd := exec.CommandContext(s.t.Context(), "git", append([]string{"-c", "user.name=Dev", "-c", "user.email=dev@example.org"}, args...)...)
	cmd.Dir = s.checkout
	out, err := cmd.CombinedOutput()
	require.NoError(s.t, err, "%s", out)
}

// ship pushes a commit, and waits until every host serves it.
func (s *shop) ship(page string) {
	s.write("page", page)
	s.git("add", ".")
	s.git("commit", "-qm", page)
	s.git("push", "-q", filepath.Join(s.GitDir(), "shop.git"), "main")
	s.builds++
	s.await(page+" is live", func() bool {
		served := s.served()
		return strings.Count(served, page+" ") == len(s.Hosts())
	})
	s.insist("build", "show", fmt.Sprint("shop#", s.builds), "--wait")
}

// served returns the page and the process id that each host answers with.
func (s *shop) served() (all string) {
	for _, h := range s.Hosts() {
		_, text := s.get("http://"+net.JoinHostPort(h.Address.String(), s.port), "")
		all += text + "\n"
	}
	return all
}

func (s *shop) get(url, token string) (status int, body string) {
	req, err := http.NewRequestWithContext(s.t.Context(), http.MethodGet, url, nil)
	require.NoError(s.t, err)
	if req.Close = true; token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err.Error()
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	require.NoError(s.t, err)
	return res.StatusCode, string(text)
}

// requireWhole asserts that daemon n sees the test's data intact. It must list each build exactly
// once, and must grant the service token its one permission and no more.
func (s *shop) requireWhole(n *fleet.Node) {
	var list struct{ Builds []struct{ State string } }
	require.NoError(s.t, json.Unmarshal([]byte(s.run("build", "list", "shop", "-o", "json", "--endpoint", n.Endpoint())), &list))
	require.Len(s.t, list.Builds, s.builds)
	for _, b := range list.Builds {
		require.Equal(s.t, "succeeded", b.State)
	}
	status, text := s.get(n.Endpoint()+"/v1/environments/shop/production", s.token)
	require.Equal(s.t, http.StatusOK, status, text)
	status, text = s.get(n.Endpoint()+"/v1/cluster/members", s.token)
	require.Equal(s.t, http.StatusForbidden, status, text)
	require.Contains(s.t, text, "service:shop-ci")
}
