//go:build e2e

// This file tests the console's public name with real daemons, hosts and clients, and with a certificate from Pebble.

package services

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/released"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

const publicConsole = "console.test"

// laptop simulates a colleague's machine outside the fleet's network. It can reach only port 443 of
// the console's public domain, and trusts only the root certificate of Pebble, the test ACME server.
type laptop struct {
	named
	home, tunnel, roots string
}

// newLaptop starts an HTTPS proxy that stands in for DNS, and for the mapping of port 443 to the first host's port.
func newLaptop(m named) laptop {
	tunnel := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if req.Method != http.MethodConnect || req.Host != publicConsole+":443" {
			http.Error(w, "closed", http.StatusForbidden)
			return
		}
		host, err := net.Dial("tcp", net.JoinHostPort(m.Hosts()[0].Address.String(), fmt.Sprint(m.options.HTTPSPort)))
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		client, _, _ := http.NewResponseController(w).Hijack()
		fmt.Fprint(client, "HTTP/1.1 200 OK\r\n\r\n")
		var copying sync.WaitGroup
		copying.Go(func() { _, _ = io.Copy(host, client); host.Close() })
		_, _ = io.Copy(client, host)
		client.Close()
		copying.Wait()
	}))
	m.t.Cleanup(tunnel.Close)
	return laptop{m, m.t.TempDir(), tunnel.URL, writeCertificate(m.t, m.root)}
}

func (l laptop) command(line string) *exec.Cmd {
	cmd := exec.CommandContext(l.t.Context(), "sh", "-ec", strings.ReplaceAll(line, "forgeyard ", scenario.Binary(l.t)+" --timeout 2m "))
	cmd.Dir = l.dir
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + l.home, "HTTPS_PROXY=" + l.tunnel, "SSL_CERT_FILE=" + l.roots, "SSL_CERT_DIR=" + l.home}
	return cmd
}

func (l laptop) does(line string) string {
	l.t.Helper()
	out, err := l.command(line).CombinedOutput()
	require.NoError(l.t, err, "%s\n%s", line, out)
	return string(out)
}

func (l laptop) isRefused(line, code string) {
	l.t.Helper()
	out, err := l.command(line).CombinedOutput()
	require.Error(l.t, err, line)
	require.Contains(l.t, string(out), code, line)
}

// status sends a GET to the console's name at the first host.
func (l laptop) status(path string, header http.Header) int {
	req, err := http.NewRequest(http.MethodGet, l.url(publicConsole, path), nil)
	require.NoError(l.t, err)
	req.Header = header
	resp, err := (&http.Client{Transport: l.transport(l.Hosts()[0], header["Connection"] == nil), Timeout: patience}).Do(req)
	if err != nil {
		return 0
	}
	require.NoError(l.t, resp.Body.Close())
	return resp.StatusCode
}

// newNamedWithConsole starts a fleet with three hosts, whose console has a public domain. The fleet orders
// that certificate as soon as its first host has joined, but the test's DNS already names all three.
// So the certificate authority delays the order until every host answers challenges.
func newNamedWithConsole(t *testing.T) named {
	a := startAuthority(t)
	a.options.Console = fmt.Sprintf("(name: %q)", publicConsole)
	resume := make(chan struct{})
	defer close(resume)
	a.with(func() { a.held, a.resume = map[string]bool{stepOrder: true}, resume })
	m := newNamedWith(t, a)
	challenge := fmt.Sprintf("http://%s:%d/.well-known/acme-challenge/token", publicConsole, a.options.HTTPPort)
	for _, h := range m.Hosts() {
		client := &http.Client{Transport: m.transport(h, false), Timeout: patience}
		m.await(h.Name+" answers challenges", func() bool {
			answer, err := get(client, challenge)
			return err == nil && strings.HasPrefix(answer, "token.")
		})
	}
	return m
}

// In this test the API has no TLS and trusts all loopback connections, which is the riskiest setup for
// a publicly reachable console. An API with TLS is covered in testkit/suites/hosts.
func TestRemoteUserReachesTheAPIThroughTheConsolesPublicDomain(t *testing.T) {
	m := newNamedWithConsole(t)
	m.setDomains(production, "shop.test")
	const service = "health: {http: /up, steady: 0s}"
	m.rollout("deploy", m.release("", service), "--wait")
	m.await("each daemon has registered", func() bool { return m.holds(`SELECT count(*) = 3 FROM forge.console_daemons`) })
	m.awaitReady(publicConsole)
	require.Regexp(t, `console.test +ready +auto +\S+ +\(the console\)`, m.run("domain", "list"))
	require.NotContains(t, m.run("env", "list")+m.run("host", "list"), "console")
	l := newLaptop(m)

	t.Log("without a token nothing is open, whatever the headers claim")
	for _, header := range []http.Header{
		nil, {"X-Forwarded-For": {"127.0.0.1"}, "X-Real-Ip": {"127.0.0.1"}, "X-Forwarded-Host": {"localhost"}},
		{access.VisitorHeader: {""}}, {"Connection": {access.VisitorHeader}},
	} {
		require.Equal(t, http.StatusUnauthorized, l.status("/v1/environments", header), header)
	}

	t.Log("a colleague runs one command, and then ships, follows the log, opens a shell, rolls back and sets variables")
	advice := m.run("--endpoint", m.Nodes()[0].Socket(), "token", "create", "colleague", "--developer", "shop", "--out", m.dir+"/colleague.token")
	require.Contains(t, l.does(regexp.MustCompile(`(?m)^  forgeyard connect .*`).FindString(advice)), "connected to https://"+publicConsole)
	follow := l.command("exec forgeyard env logs shop/production --follow")
	lines, err := follow.StdoutPipe()
	require.NoError(t, errors.Join(err, follow.Start()))
	t.Cleanup(func() { _ = follow.Process.Kill(); _ = follow.Wait() })
	log := bufio.NewScanner(lines)
	awaitLine := func(text string) {
		for log.Scan() && !strings.Contains(log.Text(), text) {
		}
		require.Contains(t, log.Text(), text)
	}
	awaitLine("1.0.1 began")
	l.does("head -c 3000000 /dev/urandom >large; forgeyard ship shop/production --commit none --version 2.0.0 --file large")
	awaitLine("2.0.0 began")
	require.Contains(t, l.does("echo 'echo $((6 * 7))' | forgeyard env exec -i shop/production -- sh"), "42")
	l.does(`forgeyard env maintenance on shop/production
forgeyard env rollback shop/production --wait
forgeyard env maintenance off shop/production
forgeyard env var set shop/production LOG_LEVEL=debug
echo hidden | forgeyard env var set shop/production --secret API_KEY
echo hidden | forgeyard secret set MAIL_KEY --env shop/production
forgeyard env exec shop/production -- sh -c 'test "$LOG_LEVEL $API_KEY" = "debug hidden"'`)
	require.Regexp(t, `colleague.*from 127\.0\.0\.1`, m.run("audit", "list", "-o", "wide"))
	l.isRefused("forgeyard token create other --permission env.read", "FY-AUTH-006")
	m.setDomains("blog/production", "blog.test")
	for _, line := range []string{
		"env restart blog/production", "env logs blog/production", "env exec blog/production -- true", "secret set A --env blog/production <colleague.token",
		"env delete shop/production --yes", "host label host-1 a=b", "cluster maintenance read-only --reason test --yes",
	} {
		l.isRefused("forgeyard "+line, "FY-AUTH-006")
	}
	require.Contains(t, l.does("forgeyard console"), "https://"+publicConsole+"/console/signin?token=")
	require.Contains(t, m.run("console"), "https://"+publicConsole+"/console/signin?token=")
	job := "FORGEYARD_ENDPOINTS=https://" + publicConsole + " FORGEYARD_TOKEN=$(cat colleague.token) '" + released.Binary(t) + "' "
	l.does(job + "ship shop/production --commit none --version 3.0.0 --file large")
	require.Contains(t, l.does(job+"env status shop/production"), "3.0.0")

	t.Log("guesses are limited, and the colleague at the same address goes on working")
	limited := false
	for i := 0; i < 100 && !limited; i++ {
		limited = l.status("/v1/environments", http.Header{"Authorization": {fmt.Sprint("Bearer guess", i)}, "X-Real-Ip": {fmt.Sprint("192.0.2.", i)}}) == 429
	}
	require.True(t, limited)
	l.does("forgeyard env list")

	t.Log("the name works while any one daemon is dead or frozen")
	for i, n := range m.Nodes() {
		if i == 1 {
			require.NoError(t, n.Pause(t.Context()))
		} else {
			require.NoError(t, n.Kill())
		}
		require.Equal(t, http.StatusOK, l.status("/livez", nil))
		l.does("forgeyard env list")
		require.NoError(t, errors.Join(n.Resume(t.Context()), m.WaitHealthy(t.Context())))
	}

	t.Log("a host serves the name after a reboot without its link, and the daemons do not depend on the host")
	first := m.Hosts()[0]
	require.NoError(t, first.Kill())
	m.await("the proxy exits", func() bool { return l.status("/livez", nil) == 0 })
	require.NotEqual(t, model.Domain{}, m.domain(publicConsole))
	require.NoError(t, first.Keeper.Start())
	m.await("the name answers again", func() bool { return l.status("/livez", nil) == http.StatusOK })
}
